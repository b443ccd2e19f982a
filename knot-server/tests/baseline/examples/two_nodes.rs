//! Two servers of one cluster in one process, connected over QUIC. The second joins the first, and
//! an edit on one of them becomes durable on both. `knot_core::Node` does all of this for you, and
//! also survives restarts.
//!
//! `cargo run -p knot-core --example two_nodes`

use std::{
    error::Error,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use knot_core::{
    entity,
    id::{Author, Id},
    model::Server,
    net::{
        self, Net,
        identity::Identity,
        join::{self, ServerInfo},
    },
    replica::{self, Replica},
    schema::Schema,
    store::memory::MemoryStore,
};

entity! {
    /// A message on a board.
    pub struct Post("post", 1) {
        /// Text of the message.
        text: Field<String>,
    }
}

const TIMEOUT: Duration = Duration::from_secs(20);

/// A server: its database and its network.
struct Node {
    replica: Replica,
    net: Net,
    services: (net::Service, replica::Service),
}

impl Node {
    fn start(identity: Arc<Identity>, socket: UdpSocket) -> Result<Self, Box<dyn Error>> {
        // Membership is data: the documents of the cluster are stored next to those of the
        // application.
        let schema = Schema::new().with::<Server>().with::<Post>();
        let store = Box::new(MemoryStore::new());
        let (service, replica) = replica::Service::start(identity.server, schema, store)?;
        let net_service = net::Service::start(identity, replica.clone(), socket)?;
        Ok(Self { replica, net: net_service.net(), services: (net_service, service) })
    }

    fn author(&self) -> Author {
        Author::Server(self.replica.me())
    }

    async fn stop(self) {
        self.services.0.stop().await;
        self.services.1.stop().await;
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));

    // The first server creates the cluster, and its own `Server` document.
    let identity = Arc::new(Identity::generate()?);
    let socket = net::bind(any_port)?;
    let address = socket.local_addr()?;
    let one = Node::start(Arc::clone(&identity), socket)?;
    let key = identity.key.public();
    let own = Id::<Server>::from_uuid(identity.server.0);
    let describe = one.replica.put(own, one.author(), move |server| {
        server.set(Server::name, "one".to_owned());
        server.set(Server::key, Some(key));
        server.set(Server::quic, address.to_string());
        Ok(())
    });
    describe.await?;

    // The second server joins with a token, and announces the address that it will listen on.
    let token = join::invite(&one.replica, &identity, String::new(), one.author()).await?;
    let socket = net::bind(any_port)?;
    let server_info = ServerInfo {
        name: "two".to_owned(),
        zone: String::new(),
        quic: socket.local_addr()?.to_string(),
        http: String::new(),
    };
    let joined = join::join(address, &token, server_info).await?;
    let two = Node::start(Arc::new(joined.identity), socket)?;
    two.net.introduce(&joined.first_peer);
    two.replica.wait_until_equal(one.replica.me(), TIMEOUT).await?;
    println!("two has joined, and holds the same documents as one");

    // Write on one server, and wait until both hold the edit.
    let (_, mut changes) = two.replica.watch_all::<Post>();
    let posted = one
        .replica
        .create::<Post, _>(one.author(), |post| {
            post.set(Post::text, "hello from one".to_owned());
            Ok(())
        })
        .await?;
    one.replica.durable_on(&posted, 2, TIMEOUT).await?;
    println!("two servers hold the post");
    if let replica::Event::Changed(post) = changes.next().await {
        println!("two reads: {}", post.text);
    }

    // While a server is unreachable, writes still succeed. Only the wait for a second copy fails.
    two.stop().await;
    let edited = one.replica.edit(posted.id, one.author(), |post| {
        post.set(Post::text, "is anybody there?".to_owned());
        Ok(())
    });
    let edited = edited.await?;
    if let Err(error) = one.replica.durable_on(&edited, 2, Duration::from_secs(3)).await {
        println!("one: {error}");
    }
    one.stop().await;
    Ok(())
}
