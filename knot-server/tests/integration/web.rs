//! Tests of the web interface in Chromium.

mod templates;
