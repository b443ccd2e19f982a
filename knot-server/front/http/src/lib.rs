//! What all routes share, and the proxy for the ports of spaces.

#![forbid(unsafe_code)]

pub mod html;
pub mod http;
pub mod ports;
pub mod steps;
