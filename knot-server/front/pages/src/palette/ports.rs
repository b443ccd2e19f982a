//! The options that open and share the ports of the user's running spaces.

use futures_util::future::join_all;
use knot_api::ports::Port;
use knot_facts::indexes::Among;
use knot_server_state::{
    access::{
        Caller, Lookup,
        permissions::{self, SpaceAction},
    },
    app::App,
};
use knot_server_views::ports::seen_by;

use super::{Effect, PaletteOption};
use crate::{Search, shown_port};

/// Maximum number of spaces whose agents one search asks.
const MAX_SPACES: usize = 8;

/// Returns whether a search asks for ports. No other search waits for agents.
fn is_for_ports(search: &Search) -> bool {
    let mut words = search.words().iter();
    words.any(|word| matches!(word.as_str(), "port" | "share") || word.parse::<u16>().is_ok())
}

/// Returns the options that open a port, and then those that share one.
pub(super) async fn options(app: &App, caller: &Caller, search: &Search) -> Vec<PaletteOption> {
    if !is_for_ports(search) {
        return Vec::new();
    }
    let lookup = Lookup::new(app);
    let running = lookup.visible(caller, Among::Running(caller.user));
    let spaces: Vec<_> = running.take(MAX_SPACES).collect();
    let mut asked = Vec::new();
    for space in &spaces {
        asked.push(seen_by(app, caller, space));
    }
    let lists = join_all(asked).await;

    let (mut opening, mut sharing) = (Vec::new(), Vec::new());
    for (space, list) in spaces.iter().zip(lists) {
        let name = lookup.space_name(space);
        let option = |icon, verb: &str, port: &Port, address| PaletteOption {
            icon,
            label: format!("{verb} port {} of {name}: {}", port.number, shown_port::title(port)),
            effect: Effect::Opens(address),
        };
        let may_share = permissions::may(caller, space, SpaceAction::Share);
        for port in &list.ports {
            opening.extend(port.link().map(|url| option("globe", "Open", port, url.to_owned())));
            if may_share && shown_port::is_shareable(port) {
                let dialog = format!("/spaces/{}#share-port-{}", space.id(), port.number);
                sharing.push(option("share", "Share", port, dialog));
            }
        }
    }
    opening.extend(sharing);
    opening
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_search_for_ports_asks_agents() {
        let asks = |text: &str| is_for_ports(&Search::new(text));
        assert_eq!(["open port", "Share", "shop 5173"].map(asks), [true; 3]);
        assert_eq!(["", "portal", "space-1", "70000"].map(asks), [false; 4]);
    }
}
