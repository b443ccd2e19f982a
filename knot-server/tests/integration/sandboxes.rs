//! Spaces for coding agents: confined tokens, times to live, limits on outgoing traffic, and `knot mcp`.

mod duplicates;
mod git;
mod histories;
mod mcp;
mod outgoing;
mod review;
mod time;
mod tokens;
mod world;
