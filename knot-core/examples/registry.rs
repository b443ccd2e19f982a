//! A service registry in two versions. It reads commands from stdin, and answers each with one line.
//!
//! Services are documents, and their running instances are live entries. `VERSION=1` runs the older types.

use std::{collections::BTreeMap, env::var, io::stdin, net::SocketAddr};

use knot_core::{prelude::*, schema::Editable};
use serde::{Deserialize, Serialize};
use serde_json::json;

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "expected list, status, invite, invite observers, up|down SERVICE ADDRESS, \
                     delete SERVICE, or edit SERVICE CHANGE";

/// A version of the type `Service`. A real program has only one, and needs no trait.
pub(crate) trait Version: Editable + Serialize {
    fn change(&mut self, words: &[&str]) -> Fallible<()>;
}

pub(crate) mod v1 {
    use super::*;

    nested! { #[derive(Serialize)] pub(crate) struct Route { path: Field<String>, weight: Field<u32> = 1 } }
    nested! { #[derive(Serialize)] pub(crate) struct Client { calls: Counter } }
    entity! {
        #[derive(Serialize)]
        pub(crate) struct Service("service") {
            routes: List<Nested<Route>>,
            clients: Map<String, Nested<Client>> [RemovalWins],
            release: Field<u32> [LargestWins],
        }
    }

    impl Version for Service {
        fn change(&mut self, words: &[&str]) -> Fallible<()> {
            match *words {
                ["route", path] => {
                    self.routes.push(Route { path: path.into(), ..Route::default() })
                }
                ["weight", at, weight] => route(&mut self.routes, at)?.weight = weight.parse()?,
                ["move", from, to] => move_route(&mut self.routes, from, to)?,
                ["allow", name] => _ = self.clients.entry(name.into()).or_default(),
                ["deny", name] => _ = self.clients.remove(name).ok_or("no such client")?,
                ["call", name] => client(&mut self.clients, name)?.calls += 1,
                ["release", number] => self.release = number.parse()?,
                _ => return Err(format!("expected {CHANGES}, or release NUMBER").into()),
            }
            Ok(())
        }
    }
}

/// Adds a member to routes and to clients, and retires `release`.
pub(crate) mod v2 {
    use super::*;

    nested! {
        #[derive(Serialize)]
        pub(crate) struct Route { path: Field<String>, weight: Field<u32> = 1, timeout: Field<u32> = 30 }
    }
    nested! { #[derive(Serialize)] pub(crate) struct Client { calls: Counter, scopes: Set<String> [RemovalWins] } }
    entity! {
        #[derive(Serialize)]
        pub(crate) struct Service("service") {
            routes: List<Nested<Route>>,
            clients: Map<String, Nested<Client>> [RemovalWins],
        }
        retired { release: Field<u32> [LargestWins] }
    }

    impl Version for Service {
        fn change(&mut self, words: &[&str]) -> Fallible<()> {
            match *words {
                ["route", path] => {
                    self.routes.push(Route { path: path.into(), ..Route::default() })
                }
                ["weight", at, weight] => route(&mut self.routes, at)?.weight = weight.parse()?,
                ["move", from, to] => move_route(&mut self.routes, from, to)?,
                ["allow", name] => _ = self.clients.entry(name.into()).or_default(),
                ["deny", name] => _ = self.clients.remove(name).ok_or("no such client")?,
                ["call", name] => client(&mut self.clients, name)?.calls += 1,
                ["timeout", at, time] => route(&mut self.routes, at)?.timeout = time.parse()?,
                ["scope", name, scope] => {
                    _ = client(&mut self.clients, name)?.scopes.insert(scope.into())
                }
                _ => {
                    let more = "timeout INDEX SECONDS, or scope CLIENT SCOPE";
                    return Err(format!("expected {CHANGES}, {more}").into());
                }
            }
            Ok(())
        }
    }
}

const CHANGES: &str = "route PATH, weight INDEX NUMBER, move FROM TO, allow|deny|call CLIENT";

fn route<'a, T>(routes: &'a mut Items<T>, index: &str) -> Fallible<&'a mut T> {
    Ok(routes.get_mut(index.parse()?).ok_or("no such route")?)
}

fn move_route<T>(routes: &mut Items<T>, from: &str, to: &str) -> Fallible<()> {
    if routes.move_item(from.parse()?, to.parse()?) { Ok(()) } else { Err("no such route".into()) }
}

fn client<'a, T>(clients: &'a mut BTreeMap<String, T>, name: &str) -> Fallible<&'a mut T> {
    Ok(clients.get_mut(name).ok_or("no such client")?)
}

/// A running instance of a service. It ends with the node that has announced it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Instance {
    service: String,
    address: SocketAddr,
}

impl LiveValue for Instance {
    const KIND: &'static str = "instance";
}

/// Returns the services and their instances as JSON.
pub(crate) fn list<S: Version>(
    services: &Documents<S>,
    instances: &LiveEntries<Instance>,
) -> String {
    let all = services.list();
    let services: BTreeMap<_, _> =
        all.iter().filter_map(|service| Some((service.natural_key()?, service))).collect();
    let instances: Vec<_> = instances.list().into_iter().map(|entry| entry.value).collect();
    json!({ "services": services, "instances": instances }).to_string()
}

pub(crate) async fn execute<S: Version>(node: &Node, line: &str) -> Fallible<String> {
    let (services, instances) = (node.all::<S>(), node.live::<Instance>());
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["list"] => return Ok(list::<S>(&services, &instances)),
        ["status"] => return Ok(node.status().to_string()),
        ["invite"] => return Ok(node.invite_reusable().await?.to_string()),
        ["invite", "observers"] => {
            return Ok(node.invite_observer().of::<S>().of_live::<Instance>().await?.to_string());
        }
        ["up", service, address] => {
            let instance = Instance { service: service.into(), address: address.parse()? };
            instances.set(format!("{service} {address}"), &instance)?.keep();
        }
        ["down", service, address] => instances.remove(&format!("{service} {address}")),
        ["delete", service] => drop(services.delete(service).await?),
        ["edit", service, ref words @ ..] => {
            let words = words.join(" ");
            let change = move |service: &mut S| service.change(&Vec::from_iter(words.split(' ')));
            services.upsert(service, change).await?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok("ok".to_owned())
}

async fn run<S: Version>() -> Fallible<()> {
    let directory = var("DATA").unwrap_or("data".to_owned());
    if let Ok(ticket) = var("OBSERVE") {
        let observer = Observer::at(directory).with::<S>().with_live::<Instance>();
        let observer = observer.join(&ticket).await?;
        for line in stdin().lines() {
            match line?.trim() {
                "list" => println!("{}", list::<S>(&observer.all(), &observer.live())),
                _ => println!("error: an observer can only list ({})", observer.status()),
            }
        }
        return Ok(());
    }
    let listen = var("LISTEN").unwrap_or("127.0.0.1:0".to_owned());
    let node = Node::at(directory).with::<S>().listen(listen);
    let node = match var("JOIN") {
        Ok(ticket) => node.join(ticket).await?,
        Err(_) if std::env::args().any(|word| word == "init") => node.create().await?,
        Err(_) => node.open().await?,
    };
    for line in stdin().lines() {
        let answer = execute::<S>(&node, &line?).await;
        println!("{}", answer.unwrap_or_else(|error| format!("error: {error}")));
    }
    node.stop().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Fallible<()> {
    match var("VERSION").as_deref() {
        Ok("1") => run::<v1::Service>().await,
        Ok("2") | Err(_) => run::<v2::Service>().await,
        Ok(other) => Err(format!("invalid VERSION `{other}`: expected 1 or 2").into()),
    }
}
