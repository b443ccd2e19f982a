//! A feature-flag tool. It reads commands from stdin, and answers each with one line.

use std::{collections::BTreeMap, env::var, io::stdin};

use knot_core::prelude::*;

entity! { struct Flag("flag") { on: Field<bool>, uses: Counter, rules: List<String> } }

type Answer = Result<String, Box<dyn std::error::Error>>;

const USAGE: &str = "expected list, invite, invite observers, on|off|use|delete FLAG, \
                     rule FLAG TEXT, or move FLAG FROM TO";

fn list(flags: &Documents<Flag>) -> String {
    let all = flags.list();
    let by_key = all.iter().filter_map(|flag| Some((flag.natural_key()?, &**flag)));
    format!("{:?}", by_key.collect::<BTreeMap<_, _>>())
}

async fn execute(node: &Node, line: &str) -> Answer {
    let flags = node.all::<Flag>();
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["list"] => return Ok(list(&flags)),
        ["invite"] => return Ok(node.invite_reusable().await?.to_string()),
        ["invite", "observers"] => {
            return Ok(node.invite_observer().of::<Flag>().await?.to_string());
        }
        ["on", key] => drop(flags.upsert(key, |flag| flag.on = true).await?),
        ["off", key] => drop(flags.upsert(key, |flag| flag.on = false).await?),
        ["use", key] => drop(flags.edit(key, |flag| flag.uses += 1).await?),
        ["delete", key] => drop(flags.delete(key).await?),
        ["rule", key, ref words @ ..] => {
            let rule = words.join(" ");
            flags.edit(key, |flag| flag.rules.push(rule)).await?;
        }
        ["move", key, from, to] => {
            let (from, to) = (from.parse()?, to.parse()?);
            let moved = flags.edit(key, move |flag| flag.rules.move_item(from, to)).await?;
            moved.value.then_some(()).ok_or("no such rule")?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok("ok".to_owned())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = var("DATA").unwrap_or("data".to_owned());
    if let Ok(ticket) = var("OBSERVE") {
        let observer = Observer::at(directory).with::<Flag>().join(&ticket).await?;
        for line in stdin().lines() {
            match line?.trim() {
                "list" => println!("{}", list(&observer.all())),
                _ => println!("error: an observer can only list ({})", observer.status()),
            }
        }
        return Ok(());
    }
    let listen = var("LISTEN").unwrap_or("127.0.0.1:0".to_owned());
    let mut node = Node::at(directory).with::<Flag>().listen(listen);
    if let Ok(address) = var("ADVERTISE") {
        node = node.advertise(address);
    }
    let node = match var("JOIN") {
        Ok(ticket) => node.join(ticket).await?,
        Err(_) if std::env::args().any(|word| word == "init") => node.create().await?,
        Err(_) => node.open().await?,
    };
    for line in stdin().lines() {
        let answer = execute(&node, &line?).await;
        println!("{}", answer.unwrap_or_else(|error| format!("error: {error}")));
    }
    node.stop().await;
    Ok(())
}
