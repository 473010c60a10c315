//! Byte streams on a link. Each has its own window, so back-pressure on one does not stop the
//! others.

use std::future::ready;
use std::time::Duration;

use anyhow::{Result, ensure};
use http_body_util::Full;
use hyper::upgrade::Upgraded;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::transport::{LinkOptions, Request, Response, Sender};

/// A stream of bytes in both directions.
pub type Stream = TokioIo<Upgraded>;

/// The streams that a server accepts.
#[derive(Debug, Clone, Copy)]
pub struct StreamOptions<P: 'static> {
    /// The authorities of CONNECT, each as `NAME:VERSION`.
    pub protocols: &'static [P],
    /// Concurrent streams on one link.
    pub streams_max: u32,
    /// A new link does not count as idle for this long.
    pub grace: Duration,
    /// A link closes after this time without a stream.
    pub idle_timeout: Duration,
}

/// Opens a stream. Returns `None` if the server does not know the protocol.
///
/// # Errors
/// If the link fails, or has too many streams.
pub async fn open_stream(mut sender: Sender, protocol: &str) -> Result<Option<Stream>> {
    let response = sender
        .send_request(hyper::Request::connect(protocol).body(Full::default())?)
        .await?;
    if !response.status().is_success() {
        return Ok(None);
    }
    Ok(Some(TokioIo::new(hyper::upgrade::on(response).await?)))
}

impl<P: AsRef<str> + Copy> StreamOptions<P> {
    pub(super) async fn serve<F: Future + 'static>(
        &self,
        link: &LinkOptions,
        socket: TcpStream,
        serve: impl Fn(P, Stream) -> F + Clone + 'static,
    ) -> Result<()> {
        // The value counts all streams so far. Each open stream holds a receiver.
        let streams = watch::Sender::new(0_u64);
        let respond = |request| ready(self.accept(request, &streams, serve.clone()));
        tokio::select! {
            result = link.serve(socket, Some(self.streams_max), respond) => result,
            () = self.until_idle(&streams) => Ok(()),
        }
    }

    fn accept<F: Future + 'static>(
        &self,
        request: Request,
        streams: &watch::Sender<u64>,
        serve: impl Fn(P, Stream) -> F + 'static,
    ) -> Result<Response> {
        let authority = if request.method() == Method::CONNECT {
            request.uri().authority()
        } else {
            None
        };
        let is_requested =
            |known: &&P| authority.is_some_and(|authority| authority == known.as_ref());
        let Some(&protocol) = self.protocols.iter().find(is_requested) else {
            return Ok(hyper::Response::builder()
                .status(StatusCode::NOT_IMPLEMENTED)
                .body(Full::default())?);
        };

        // HTTP/2 no longer counts a stream that the client has reset, but its task may still run.
        ensure!(
            streams.receiver_count() < self.streams_max as usize,
            "too many streams"
        );

        let in_use = streams.subscribe();
        streams.send_modify(|count| *count += 1);
        spawn_local(async move {
            if let Ok(stream) = hyper::upgrade::on(request).await {
                serve(protocol, TokioIo::new(stream)).await;
            }
            drop(in_use);
        });
        Ok(Response::default())
    }

    async fn until_idle(&self, streams: &watch::Sender<u64>) {
        sleep(self.grace).await;
        loop {
            streams.closed().await;
            let count = *streams.borrow();
            sleep(self.idle_timeout).await;
            if count == *streams.borrow() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio::task::{JoinHandle, LocalSet};

    use super::*;

    const LONG: Duration = Duration::from_secs(600);
    const LINK: LinkOptions = LinkOptions {
        port: 0,
        ack_timeout: LONG,
        keepalive: None,
        stream_window: None,
        connection_window: None,
    };
    const STREAMS: StreamOptions<&str> = StreamOptions {
        protocols: &["one:1", "two:1"],
        streams_max: 2,
        grace: LONG,
        idle_timeout: LONG,
    };

    /// Links to a server that writes the protocol to each stream, and then runs `rest`.
    async fn link<F: Future + 'static>(
        streams: StreamOptions<&'static str>,
        rest: fn(Stream) -> F,
    ) -> (Sender, JoinHandle<Result<()>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let greet = move |protocol: &'static str, mut stream: Stream| async move {
            stream.write_all(protocol.as_bytes()).await.unwrap();
            rest(stream).await;
        };
        let server = spawn_local(async move { streams.serve(&LINK, socket, greet).await });
        let (sender, connection) = LINK.handshake(client).await.unwrap();
        spawn_local(connection);
        (sender, server)
    }

    async fn until_closed(mut stream: Stream) {
        let _closed = stream.read_u8().await;
    }

    async fn open_and_read(sender: &Sender, protocol: &str) -> Stream {
        let mut stream = open_stream(sender.clone(), protocol)
            .await
            .unwrap()
            .unwrap();
        let mut greeting = [0; 5];
        stream.read_exact(&mut greeting).await.unwrap();
        assert_eq!(greeting, protocol.as_bytes());
        stream
    }

    #[tokio::test]
    async fn only_listed_protocols_are_served() {
        let test = async {
            let (sender, _server) = link(STREAMS, until_closed).await;
            assert!(
                open_stream(sender.clone(), "one:2")
                    .await
                    .unwrap()
                    .is_none()
            );
            open_and_read(&sender, "one:1").await;
            open_and_read(&sender, "two:1").await;
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn a_closed_stream_counts_until_its_task_ends() {
        let test = async {
            let (sender, _server) = link(STREAMS, |_closed| std::future::pending::<()>()).await;
            open_and_read(&sender, "one:1").await;
            open_and_read(&sender, "one:1").await;
            assert!(open_stream(sender, "one:1").await.is_err());
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test]
    async fn a_link_without_streams_closes() {
        let test = async {
            let streams = StreamOptions {
                grace: Duration::ZERO,
                idle_timeout: Duration::ZERO,
                ..STREAMS
            };
            let (_sender, server) = link(streams, until_closed).await;
            server.await.unwrap().unwrap();
        };
        LocalSet::new().run_until(test).await;
    }
}
