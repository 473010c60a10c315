//! The stream of an operation that takes long: it carries data, progress, and then a result.
//!
//! The command line, the agents and the runner all use it, so an operation can be passed from one
//! to the next. A chunk is a type, a 32-bit big-endian length, and the content.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::rc::Rc;

use anyhow::{Context, Result, bail};
use sdk::control::error_text;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::limits::{CHUNK_BYTES, CHUNK_BYTES_MAX, QUEUE_MAX, REASON_TIMEOUT, STALL_MAX};

const BROKEN: &str = "the connection has ended: check both machines, and repeat the command";

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Chunk {
    /// The next bytes.
    Data(Vec<u8>),
    /// All data has been sent. Data without this is incomplete, and must not be used.
    End,
    /// What is happening now, for a person.
    Progress(String),
    /// The operation has succeeded with this result.
    Done(String),
    /// The operation has failed. The sentence says what to do.
    Failed(String),
}

/// One end of the stream. All its methods are cancel-safe.
pub struct Channel {
    /// The chunks from the other end.
    pub input: Input,
    /// The chunks to the other end.
    pub output: Output,
}

/// The receiving half.
pub struct Input {
    chunks: mpsc::Receiver<Chunk>,
    /// The bytes of data that have been received.
    pub bytes: Rc<Cell<u64>>,
    /// Dropping the set stops reading.
    _reader: JoinSet<()>,
}

/// The sending half. The stream closes when all clones are dropped, and their chunks are sent.
#[derive(Clone)]
pub struct Output(mpsc::Sender<Chunk>);

impl Channel {
    /// Uses a connection. This starts tasks on the current `LocalSet`.
    pub fn over(stream: impl AsyncRead + AsyncWrite + 'static) -> Self {
        let (mut reading, mut writing) = tokio::io::split(stream);

        let (received, chunks) = mpsc::channel(QUEUE_MAX);
        let mut reader = JoinSet::new();
        reader.spawn_local(async move {
            while let Ok(chunk) = Chunk::read(&mut reading).await
                && received.send(chunk).await.is_ok()
            {}
        });

        let (output, mut queued) = mpsc::channel::<Chunk>(QUEUE_MAX);
        spawn_local(async move {
            while let Some(chunk) = queued.recv().await
                && let Ok(Ok(())) = timeout(STALL_MAX, chunk.write(&mut writing)).await
            {
            }
        });

        Self {
            input: Input {
                chunks,
                bytes: Rc::default(),
                _reader: reader,
            },
            output: Output(output),
        }
    }

    /// Passes the data of `source` to this operation, and the operation's data and progress to
    /// `client`. Returns its result. `before_end` can still prevent the data from being used.
    ///
    /// # Errors
    /// If the operation, the source or a connection fails.
    pub async fn relay(
        &mut self,
        source: &mut Input,
        client: &Output,
        before_end: impl FnOnce() -> Result<()>,
    ) -> Result<String> {
        let send = async {
            while let Some(bytes) = source.data().await? {
                // The operation's own message says why it no longer reads.
                if self.output.send(Chunk::Data(bytes)).await.is_err() {
                    sleep(REASON_TIMEOUT).await;
                    bail!(BROKEN);
                }
            }
            before_end()?;
            self.output.send(Chunk::End).await?;
            pending().await
        };
        tokio::select! {
            biased;
            result = self.input.forward(client) => result,
            failure = send => failure,
        }
    }
}

impl Input {
    /// The next chunk.
    ///
    /// # Errors
    /// With the sentence of [`Chunk::Failed`], or if the stream has ended.
    pub async fn next(&mut self) -> Result<Chunk> {
        let chunk = self.chunks.recv().await.context(BROKEN)?;
        match &chunk {
            Chunk::Failed(sentence) => bail!("{}", sdk::printable(sentence)),
            Chunk::Data(bytes) => self.bytes.update(|sum| sum + bytes.len() as u64),
            Chunk::End | Chunk::Progress(_) | Chunk::Done(_) => {}
        }
        Ok(chunk)
    }

    /// The next bytes, or `None` if the data is complete.
    ///
    /// # Errors
    /// As for [`Self::next`].
    pub async fn data(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            match self.next().await? {
                Chunk::Data(bytes) => return Ok(Some(bytes)),
                Chunk::End => return Ok(None),
                Chunk::Progress(_) | Chunk::Done(_) | Chunk::Failed(_) => {}
            }
        }
    }

    /// Passes data and progress on, and returns the result.
    ///
    /// # Errors
    /// As for [`Self::next`], or if `client` does not take the data.
    pub async fn forward(&mut self, client: &Output) -> Result<String> {
        loop {
            match self.next().await? {
                Chunk::Done(result) => return Ok(result),
                Chunk::Progress(text) => client.show(text),
                chunk @ (Chunk::Data(_) | Chunk::End | Chunk::Failed(_)) => {
                    client.send(chunk).await?;
                }
            }
        }
    }

    /// Waits for the result, and drops all else.
    ///
    /// # Errors
    /// As for [`Self::next`].
    pub async fn result(&mut self) -> Result<String> {
        loop {
            if let Chunk::Done(result) = self.next().await? {
                return Ok(result);
            }
        }
    }
}

impl Output {
    /// Sends a chunk.
    ///
    /// # Errors
    /// If the stream has ended, or the other end has stopped reading.
    pub async fn send(&self, chunk: Chunk) -> Result<()> {
        self.0.send(chunk).await.ok().context(BROKEN)
    }

    /// Sends all bytes of a reader, but no [`Chunk::End`].
    ///
    /// # Errors
    /// As for [`Self::send`], or if the reader fails.
    pub async fn copy(&self, mut reader: impl AsyncRead + Unpin) -> Result<()> {
        loop {
            let mut bytes = Vec::with_capacity(CHUNK_BYTES);
            if reader.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
            self.send(Chunk::Data(bytes)).await?;
        }
    }

    /// Sends progress, if that is possible without waiting.
    pub fn show(&self, text: String) {
        let _the_next_one_replaces_it = self.0.try_send(Chunk::Progress(text));
    }

    /// Sends the result of the operation.
    pub async fn finish(&self, result: Result<String>) {
        let chunk = result.map_or_else(|error| Chunk::Failed(error_text(&error)), Chunk::Done);
        let _the_client_has_left = self.send(chunk).await;
    }
}

impl Chunk {
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let kind = stream.read_u8().await?;
        let length = stream.read_u32().await?;
        if length > CHUNK_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut content = vec![0; length as usize];
        stream.read_exact(&mut content).await?;

        let text = || String::from_utf8_lossy(&content).into_owned();
        match kind {
            0 => Ok(Self::Data(content)),
            1 => Ok(Self::End),
            2 => Ok(Self::Progress(text())),
            3 => Ok(Self::Done(text())),
            4 => Ok(Self::Failed(text())),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    async fn write(self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, content) = match self {
            Self::Data(bytes) => (0, bytes),
            Self::End => (1, vec![]),
            Self::Progress(text) => (2, text.into()),
            Self::Done(text) => (3, text.into()),
            Self::Failed(text) => (4, text.into()),
        };
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        let chunk = [&[kind][..], &length.to_be_bytes(), &content].concat();
        stream.write_all(&chunk).await?;
        stream.flush().await
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;

    fn pair() -> (Channel, Channel) {
        let (a, b) = tokio::io::duplex(64);
        (Channel::over(a), Channel::over(b))
    }

    #[tokio::test]
    async fn a_source_that_breaks_off_never_completes_the_data() {
        let test = async {
            let (source, mut from_source) = pair();
            let (mut operation, mut receiver) = pair();
            source.output.send(Chunk::Data(vec![7])).await.unwrap();
            drop(source);

            let Channel { input, output } = &mut from_source;
            operation.relay(input, output, || Ok(())).await.unwrap_err();
            drop(operation);

            assert_eq!(receiver.input.data().await.unwrap(), Some(vec![7]));
            receiver.input.data().await.unwrap_err();
        };
        LocalSet::new().run_until(test).await;
    }
}
