//! `knot port`: shows the URLs of a space's ports and sets who may open them. Also `knot space
//! forward`.

use clap::{ArgGroup, Subcommand, ValueEnum};

use super::client::{ApiResponse, Body, Client, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::text::{Cell, Colour, clean, table};
use knot_api::Space;
use knot_api::ports::{Access, Port, Ports, SetForward, SharePort};
use knot_api::routes;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List a space's ports, with the programs that listen, their URLs and who may open them
    #[command(visible_alias = "ls")]
    List {
        /// Name or id of the space
        space: String,
    },
    /// Let users other than the space's own open a port
    #[command(group = ArgGroup::new("visitors").required(true))]
    Share {
        /// Name or id of the space
        space: String,
        /// Number of the port, or its name in the template
        port: String,
        /// Add this user, and end any access for all users; can be repeated
        #[arg(long = "user", value_name = "USER", group = "visitors")]
        users: Vec<String>,
        /// Who may open the port, in place of named users
        #[arg(long, value_enum, ignore_case = true, group = "visitors")]
        with: Option<With>,
    },
    /// Let only the space's users open a port
    Unshare {
        /// Name or id of the space
        space: String,
        /// Number of the port, or its name in the template
        port: String,
        /// Remove only this user; can be repeated
        #[arg(long = "user", value_name = "USER")]
        users: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum With {
    /// All signed-in users of the cluster
    SignedIn,
    /// Anyone, without signing in
    Public,
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::List { space } => list(context, &space).await,
        Command::Share { space, port, with: Some(with), .. } => {
            let access = match with {
                With::SignedIn => Access::SignedIn,
                With::Public => Access::Public,
            };
            let target = routes::SHARE_PORT.at([&space, &port]);
            let response = client.send(&target, Body::Json(&SharePort { access })).await?;
            show_visitors(context, &response, &port, access.message())
        }
        Command::Share { space, port, users, with: None } => {
            let targets = users.iter().map(|user| routes::ADD_PORT_USER.at([&space, &port, user]));
            change_users(context, &client, &port, targets.collect()).await
        }
        Command::Unshare { space, port, users } if users.is_empty() => {
            let response = client.send(&routes::UNSHARE_PORT.at([&space, &port]), EMPTY).await?;
            show_visitors(context, &response, &port, Access::Owner.message())
        }
        Command::Unshare { space, port, users } => {
            let targets =
                users.iter().map(|user| routes::REMOVE_PORT_USER.at([&space, &port, user]));
            change_users(context, &client, &port, targets.collect()).await
        }
    }
}

/// Sends one request for each user, and shows who can open the port afterwards.
async fn change_users(
    context: &Context,
    client: &Client,
    port: &str,
    targets: Vec<routes::Target>,
) -> Result<(), Failure> {
    let mut last: Option<ApiResponse<Space>> = None;
    for target in targets {
        last = Some(client.send(&target, EMPTY).await?);
    }
    let Some(response) = last else { return Ok(()) };
    let all: ApiResponse<Ports> = client.get(&routes::LIST_PORTS.at([&response.value.id])).await?;
    let is_meant =
        |one: &&Port| one.number.to_string() == port || one.name.as_deref() == Some(port);
    let visitors = match all.value.ports.iter().find(is_meant) {
        Some(one @ Port { url: Some(url), .. }) => format!("{}: {url}", one.visitors()),
        Some(one) => one.visitors(),
        None => Access::Owner.message().to_owned(),
    };
    show_visitors(context, &response, port, &visitors)
}

fn show_visitors(
    context: &Context,
    response: &ApiResponse<Space>,
    port: &str,
    visitors: &str,
) -> Result<(), Failure> {
    context.output.show(&response.raw, |_| {
        let name = &response.value.name;
        clean(&format!("Port {port} of {name} can be opened by {visitors}")) + "\n"
    })
}

async fn list(context: &Context, space: &str) -> Result<(), Failure> {
    let response: ApiResponse<Ports> =
        context.client()?.get(&routes::LIST_PORTS.at([space])).await?;
    context.output.show(&response.raw, |colour| {
        let lack_urls = response.value.lack_urls();
        let Ports { ports, any_port, any_url, .. } = response.value;
        let uses_tls = any_url.as_ref().is_some_and(|url| url.starts_with("https:"));
        let at = any_url.map(|url| format!(" at {url}")).unwrap_or_default();
        let mut more = match (any_port, ports.is_empty()) {
            (true, true) => format!("You can open any port{at}; the template names none\n"),
            (true, false) => format!("You can also open any other port{at}\n"),
            (false, true) => "The space's template exposes no ports\n".to_owned(),
            (false, false) => String::new(),
        };
        if uses_tls {
            more += "Start your program first: an unused port may have no certificate yet\n";
        }
        if lack_urls {
            more += "Ports get a URL once an admin sets `ports.domain`; until then, use `knot port-forward`\n";
        }
        if ports.is_empty() {
            return more;
        }
        let rows = ports.into_iter().map(|port| {
            let open = (port.access == Access::Public).then_some(Colour::Busy);
            let udp = if port.protocol == "udp" { " --udp" } else { "" };
            let way = port.link().map_or_else(|| format!("knot port-forward {space} {}{udp}", port.number), str::to_owned);
            let visitors = port.visitors();
            let program = port.listener().or(port.listens.then(|| "a service".to_owned()));
            [
                port.number.to_string().into(),
                port.name.unwrap_or_default().into(),
                port.protocol.into(),
                program.unwrap_or_default().into(),
                Cell::coloured(visitors, open),
                way.into(),
            ]
        });
        table(["PORT", "NAME", "PROTOCOL", "PROGRAM", "ACCESS", "URL"], rows.collect(), colour) + &more
    })
}

/// Returns the number in the space of a port on which a service listens.
pub(crate) async fn number_of(
    client: &Client,
    space: &str,
    service: &str,
    port: u16,
) -> Result<u16, Failure> {
    let all: ApiResponse<Ports> = client.get(&routes::LIST_PORTS.at([space])).await?;
    all.value.number_of(service, port).ok_or_else(|| {
        Failure::operation(format!(
            "the server lists no port {service}:{port}: check that the service listens, or use a \
             number from `knot port list`"
        ))
    })
}

/// Returns a space's ports for `knot space show`: a line for each, and one for all others.
pub(crate) fn lines(ports: Ports) -> Vec<String> {
    let line = |port: Port| {
        let name = port.name.clone().or_else(|| port.listener());
        let name = name.map(|name| format!(" {name}")).unwrap_or_default();
        let url = port.link().map(|url| format!(", for {}: {url}", port.visitors()));
        format!("{}{name} ({}){}", port.number, port.protocol, url.unwrap_or_default())
    };
    let any = ports.any_url.map(|url| format!("any: {url}"));
    ports.ports.into_iter().map(line).chain(any).collect()
}

/// Forwards a port on the space's loopback to another space. If `to` is `None`, removes the
/// forward.
pub(crate) async fn forward(
    context: &Context,
    space: &str,
    port: u16,
    to: Option<(String, u16)>,
) -> Result<(), Failure> {
    let client = context.client()?;
    let number = port.to_string();
    let response: ApiResponse<Space> = match &to {
        Some((other, to)) => {
            let request = SetForward { space: other.clone(), port: *to, exists: None };
            client.send(&routes::SET_FORWARD.at([space, &number]), Body::Json(&request)).await?
        }
        None => client.send(&routes::REMOVE_FORWARD.at([space, &number]), EMPTY).await?,
    };
    context.output.show(&response.raw, |_| {
        let name = clean(&response.value.name);
        match &to {
            Some((other, to)) => {
                format!("Forwarding 127.0.0.1:{port} in {name} to port {to} of {}\n", clean(other))
            }
            None => format!("Removed the forward from 127.0.0.1:{port} in {name}\n"),
        }
    })
}
