//! knot among the real programs of a company's network.

mod gitea;
mod neighbours;
mod outbound;
mod recipe;
mod rootless;
