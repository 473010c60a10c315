//! A cluster in memory, and a client for its API.

use std::rc::Rc;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local};
use work_model::{
    Attach, Cluster, Content, Error, Key, Kind, Machine, Manifest, Object, Replica, State, Stream,
    Workload,
};

pub(crate) struct Memory {
    pub(crate) state: watch::Sender<State>,
    port: u16,
}

pub(crate) async fn with_cluster(test: impl AsyncFnOnce(&Memory)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let state = State {
        machines: vec![Machine {
            name: "a".into(),
            ..Machine::default()
        }],
        domain: "home.internal".into(),
        ..State::default()
    };
    let memory = Rc::new(Memory {
        state: watch::Sender::new(state),
        port: listener.local_addr().unwrap().port(),
    });
    let run = async {
        let store = Rc::new(work_kube::Store::new(memory.state.subscribe()));
        spawn_local(work_kube::serve(
            memory.clone(),
            store,
            listener,
            "secret".into(),
        ));
        test(&memory).await;
    };
    LocalSet::new().run_until(run).await;
}

pub(crate) fn key(kind: Kind, name: &str) -> Key {
    Key {
        kind,
        name: name.into(),
    }
}

impl Memory {
    /// Returns the status code and each line of the body.
    pub(crate) async fn raw(&self, line: &str, headers: &str, body: &[u8]) -> (u16, Vec<Value>) {
        let reply = self.exchange(line, headers, body).await;
        let (head, body) = reply.split_once("\r\n\r\n").unwrap();
        (
            head[9..12].parse().unwrap(),
            body.lines().map(|line| line.parse().unwrap()).collect(),
        )
    }

    /// Creates an object, and returns the warnings that kubectl would print.
    pub(crate) async fn warnings(&self, path: &str, object: &Value) -> Vec<String> {
        let (line, body) = (format!("POST /secret/{path}"), object.to_string());
        let reply = self.exchange(&line, "Host: localhost", body.as_bytes());
        let reply = reply.await;
        let warnings = reply.lines().filter(|line| line.starts_with("warning:"));
        warnings.map(Into::into).collect()
    }

    async fn exchange(&self, line: &str, headers: &str, body: &[u8]) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let head = format!(
            "{line} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream
            .write_all(&[head.as_bytes(), body].concat())
            .await
            .unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.unwrap();
        reply
    }

    /// `verb` is a method, or the media type of a patch.
    pub(crate) async fn send(&self, verb: &str, path: &str, body: Value) -> (u16, Value) {
        let (method, media_type) = if verb.contains('+') {
            ("PATCH", verb)
        } else {
            (verb, "json")
        };
        let headers = format!("Host: localhost\r\nContent-Type: application/{media_type}");
        let (code, mut lines) = self
            .raw(
                &format!("{method} /secret/{path}"),
                &headers,
                body.to_string().as_bytes(),
            )
            .await;
        (
            code,
            if path.contains("watch=") {
                lines.into()
            } else {
                lines.remove(0)
            },
        )
    }

    pub(crate) async fn ok(&self, verb: &str, path: &str, body: Value) -> Value {
        let (code, reply) = self.send(verb, path, body).await;
        assert!(code < 300, "{verb} {path}: {reply}");
        reply
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await
    }

    pub(crate) fn manifest(&self, kind: Kind, name: &str) -> Manifest {
        self.state.borrow().objects[&key(kind, name)]
            .manifest
            .clone()
    }

    pub(crate) fn web(&self) -> Workload {
        let Content::Workload(workload) = self.manifest(Kind::Workload, "web").content else {
            unreachable!()
        };
        *workload
    }
}

impl Cluster for Memory {
    fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    async fn check(&self, _: &Key, _: Option<&Content>) -> Result<(), Error> {
        Ok(())
    }

    async fn put(&self, key: &Key, manifest: Option<Manifest>) -> Result<(), Error> {
        tokio::task::yield_now().await;
        self.state.send_modify(|state| {
            let generation = state
                .objects
                .remove(key)
                .map_or(1, |old| old.generation + 1);
            let object = |manifest| Object {
                manifest,
                generation,
                uid: 1,
                created_unix: 1,
                author: "a".into(),
            };
            state
                .objects
                .extend(manifest.map(|manifest| (key.clone(), object(manifest))));
        });
        Ok(())
    }

    async fn restart(&self, _: &Replica) -> Result<(), Error> {
        Err(Error::Unavailable("nothing runs".into()))
    }

    async fn attach(&self, _: &Replica, _: Attach) -> Result<Stream, Error> {
        Err(Error::Unavailable("nothing runs".into()))
    }
}
