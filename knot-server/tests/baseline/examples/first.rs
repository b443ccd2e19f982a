//! The first program of the tutorial. Run it in two directories: first with `init`, and then with `TICKET` set.

use knot_core::prelude::*;
entity! { struct Flag("flag") { on: Field<bool>, uses: Counter } }
#[tokio::main]
#[rustfmt::skip]
pub(crate) async fn main() -> Result<(), Error> {
    let node = Node::at("data").with::<Flag>().listen("127.0.0.1:0");
    let node = match std::env::var("TICKET") {
        Ok(ticket) => node.join(ticket).await?,
        Err(_) if std::env::args().any(|word| word == "init") => node.create().await?,
        Err(_) => node.open().await?,
    };
    println!("next member: {}", node.invite().await?);
    let mut changes = node.all::<Flag>().watch();
    node.all::<Flag>().upsert("dark", |flag| { flag.on = true; flag.uses += 1 }).await?;
    loop { println!("{:?}", changes.next().await) }
}
