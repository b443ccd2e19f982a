//! A TCP proxy that cuts a connection at a chosen network write of the client.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Cut {
    /// The request is lost.
    Request,
    /// The request arrives, and the reply is lost.
    Reply,
    /// The request waits for [`Proxy::deliver`], and the proxy refuses new connections.
    Delay,
    /// The request is lost, and the connection stays open.
    Silence,
}

#[derive(Default)]
struct State {
    writes: usize,
    cuts: usize,
    cut: Option<(usize, Cut)>,
    refuses: bool,
    delayed: Option<(TcpStream, Vec<u8>)>,
}

impl State {
    fn count_write(&mut self) -> Option<Cut> {
        let cut = self.cut.take_if(|(write, _)| *write == self.writes);
        self.writes += 1;
        self.cuts += usize::from(cut.is_some());
        cut.map(|(_, cut)| cut)
    }
}

pub(crate) struct Proxy {
    port: u16,
    target: u16,
    state: Arc<Mutex<State>>,
    runtime: Runtime,
}

impl Proxy {
    pub(crate) fn start(target: u16) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (port, state) = (listener.local_addr().unwrap().port(), Arc::default());
        runtime.spawn(accept(listener, target, Arc::clone(&state)));
        Self { port, target, state, runtime }
    }

    /// Returns the URL that reaches the database at `url` through the proxy.
    pub(crate) fn url(&self, url: &str) -> String {
        url.replace(&self.target.to_string(), &self.port.to_string())
    }

    pub(crate) fn cuts(&self) -> usize {
        self.state.lock().cuts
    }

    /// Lets `writes` more writes pass, and cuts the connection at the next.
    pub(crate) fn cut(&self, writes: usize, cut: Cut) {
        let mut state = self.state.lock();
        state.cut = Some((state.writes + writes, cut));
    }

    pub(crate) fn accept_again(&self) {
        self.state.lock().refuses = false;
    }

    /// Sends the delayed request, and waits until the database has processed it.
    pub(crate) fn deliver(&self) {
        let (server, request) = self.state.lock().delayed.take().unwrap();
        self.runtime.block_on(send_last(server, &request)).unwrap();
    }
}

async fn accept(listener: TcpListener, target: u16, state: Arc<Mutex<State>>) {
    while let Ok((client, _)) = listener.accept().await {
        if !state.lock().refuses {
            tokio::spawn(forward(client, target, Arc::clone(&state)));
        }
    }
}

async fn forward(mut client: TcpStream, target: u16, state: Arc<Mutex<State>>) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    while let Some(request) = next_request(&mut client, &mut server).await? {
        let cut = state.lock().count_write();
        match cut {
            None => server.write_all(&request).await?,
            Some(Cut::Silence) => {}
            Some(Cut::Request) => break,
            Some(Cut::Reply) => return send_last(server, &request).await,
            Some(Cut::Delay) => {
                let mut state = state.lock();
                (state.refuses, state.delayed) = (true, Some((server, request)));
                break;
            }
        }
    }
    Ok(())
}

/// Forwards replies until the client writes. Returns `None` when either side closes.
async fn next_request(
    client: &mut TcpStream,
    server: &mut TcpStream,
) -> io::Result<Option<Vec<u8>>> {
    let (mut request, mut reply) = (Vec::with_capacity(1 << 16), vec![0; 1 << 12]);
    loop {
        tokio::select! {
            read = client.read_buf(&mut request) => return Ok((read? > 0).then_some(request)),
            read = server.read(&mut reply) => match read? {
                0 => return Ok(None),
                length => client.write_all(&reply[..length]).await?,
            },
        }
    }
}

async fn send_last(mut server: TcpStream, request: &[u8]) -> io::Result<()> {
    server.write_all(request).await?;
    server.shutdown().await?;
    server.read_to_end(&mut Vec::new()).await.map(drop)
}
