//! Deprecated names in `sim`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use serde::Serialize;

use super::old_names;
use crate::{
    id::DocId,
    sim::{
        Action, Delivery, RequestId, SearchStats, Simulation, Step,
        quic::{Cluster, Network, NetworkConditions, Storage},
    },
};

old_names! {
    "Delivery" pub type Carriage = Delivery;
    "RequestId" pub type Ticket = RequestId;
    "SearchStats" pub type Played = SearchStats;
    "Simulation" pub type World = Simulation;
}

impl Action {
    old_names! {
        "publish_record" pub fn observe<T: Serialize>(subject: impl Into<DocId>, value: &T) -> Self {
            Self::publish_record(subject, value)
        }
    }
}

impl Cluster {
    old_names! {
        "set_running" pub fn let_work(&self, at: usize, runs: bool) { self.set_running(at, runs); }
    }
}

impl Network {
    old_names! {
        "disconnect" pub fn unplug(&self, address: SocketAddr) { self.disconnect(address); }
        "partition" pub fn cut(&self, servers: usize, groups: &[&[usize]]) {
            self.partition(servers, groups);
        }
        "set_conditions" pub fn set_weather(&self, conditions: NetworkConditions) {
            self.set_conditions(conditions);
        }
    }
}

impl Simulation {
    old_names! {
        "advance" pub fn leap(&mut self, time: Duration) { self.advance(time); }
        "partition" pub fn cut(&mut self, groups: &[&[usize]]) { self.partition(groups); }
        "violators" pub fn offenders(&self) -> &[(usize, usize, String)] { self.violators() }
    }
}

impl<O> Step<O> {
    old_names! { "Partition" pub fn Cut(sides: u8) -> Self { Self::Partition(sides) } }
}

impl Storage {
    old_names! { "Directory" pub fn Folder(path: PathBuf) -> Self { Self::Directory(path) } }
}
