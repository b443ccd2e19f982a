//! WebSockets to the API.

use tokio::net::TcpStream;
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async, tungstenite::client::IntoClientRequest as _,
};

use crate::{BenchResult, dev::Cluster};

pub(crate) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Opens the WebSocket at a URL that begins with `http`.
pub(crate) async fn open(url: &str, headers: &[(&'static str, String)]) -> BenchResult<Socket> {
    let mut request = url.replacen("http", "ws", 1).into_client_request()?;
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse()?);
    }
    Ok(connect_async(request).await?.0)
}

/// Opens a WebSocket as the admin, at a path below the spaces of the n-th server.
pub(crate) async fn connect(cluster: &Cluster, n: usize, path: &str) -> BenchResult<Socket> {
    let bearer = ("authorization", format!("Bearer {}", cluster.token));
    open(&format!("{}/{path}", cluster.url(n)), &[bearer]).await
}
