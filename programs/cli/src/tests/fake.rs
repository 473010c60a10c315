//! A daemon for tests: a real control socket that answers each method with a closure.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::future::{Ready, ready};
use std::path::Path;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use futures_util::stream::{Iter, iter};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixListener;
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Response, Status};
use tonic_prost::ProstCodec;

use super::{Done, hopmesh};

type GrpcFuture = BoxFuture<hyper::Response<Body>, Infallible>;
type Method = Arc<dyn Fn(Request<Body>) -> GrpcFuture + Send + Sync>;

/// A control socket with the methods that a test defines. All others are unimplemented.
pub(crate) struct FakeDaemon {
    methods: Arc<Mutex<BTreeMap<String, Method>>>,
    directory: Option<tempfile::TempDir>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl FakeDaemon {
    pub(crate) fn new() -> Self {
        Self::at(tempfile::tempdir().unwrap())
    }

    /// Uses the directory of an earlier daemon.
    pub(crate) fn at(directory: tempfile::TempDir) -> Self {
        let path = directory.path().join("control.sock");
        let methods: Arc<Mutex<BTreeMap<String, Method>>> = Arc::default();
        let answer = {
            let methods = methods.clone();
            move |request: Request<Incoming>| {
                let method = methods.lock().unwrap().get(request.uri().path()).cloned();
                let unexpected =
                    || Status::unimplemented("the test does not expect this call").into_http();
                method.map_or_else(
                    || -> GrpcFuture { Box::pin(ready(Ok(unexpected()))) },
                    |method| method(request.map(Body::new)),
                )
            }
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let (bound, is_bound) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let listener = UnixListener::bind(&path).unwrap();
                bound.send(()).unwrap();
                tokio::spawn(async move {
                    while let Ok((stream, _)) = listener.accept().await {
                        let server = http2::Builder::new(TokioExecutor::new());
                        tokio::spawn(
                            server
                                .serve_connection(TokioIo::new(stream), service_fn(answer.clone())),
                        );
                    }
                });
                let _dropped = stopped.await;
                fs::remove_file(&path).ok();
            });
        });
        is_bound.recv().unwrap();
        Self {
            methods,
            directory: Some(directory),
            stop: Some(stop),
            thread: Some(thread),
        }
    }

    /// Answers requests of type `R` with the result of `answer`.
    pub(crate) fn on<R, A>(
        self,
        answer: impl FnMut(R) -> Result<A, Status> + Send + 'static,
    ) -> Self
    where
        R: Message + Default + 'static,
        A: Message + 'static,
    {
        self.on_path(&path_of::<R>(), answer)
    }

    /// Like [`Self::on`], for one of several methods that take the same type of request.
    pub(crate) fn on_path<R, A>(
        self,
        path: &str,
        answer: impl FnMut(R) -> Result<A, Status> + Send + 'static,
    ) -> Self
    where
        R: Message + Default + 'static,
        A: Message + 'static,
    {
        let answer = Arc::new(Mutex::new(answer));
        self.answer(path, move |request| {
            let answer = Closure(answer.clone());
            Box::pin(async move {
                Ok(Grpc::new(ProstCodec::<A, R>::default())
                    .unary(answer, request)
                    .await)
            })
        })
    }

    /// Reports the values of a header in each call of the methods that are defined so far.
    pub(crate) fn reporting(self, header: &'static str, to: Sender<Vec<String>>) -> Self {
        for method in self.methods.lock().unwrap().values_mut() {
            let (answer, to) = (method.clone(), to.clone());
            *method = Arc::new(move |request| {
                let values = request.headers().get_all(header).iter();
                let values = values.map(|value| value.to_str().unwrap().to_owned());
                to.send(values.collect()).unwrap();
                answer(request)
            });
        }
        self
    }

    /// Answers requests of type `R` with a stream of these messages.
    pub(crate) fn on_stream<R, A>(
        self,
        answer: impl FnMut(R) -> Vec<Result<A, Status>> + Send + 'static,
    ) -> Self
    where
        R: Message + Default + 'static,
        A: Message + 'static,
    {
        let answer = Arc::new(Mutex::new(answer));
        self.answer(&path_of::<R>(), move |request| {
            let answer = Closure(answer.clone());
            Box::pin(async move {
                Ok(Grpc::new(ProstCodec::<A, R>::default())
                    .server_streaming(answer, request)
                    .await)
            })
        })
    }

    fn answer(
        self,
        path: &str,
        method: impl Fn(Request<Body>) -> GrpcFuture + Send + Sync + 'static,
    ) -> Self {
        self.methods
            .lock()
            .unwrap()
            .insert(path.to_owned(), Arc::new(method));
        self
    }

    /// The directory of its socket.
    pub(crate) fn directory(&self) -> &Path {
        self.directory
            .as_ref()
            .expect("only `stop` takes the directory")
            .path()
    }

    /// Stops the daemon and returns its directory for another one.
    pub(crate) fn stop(mut self) -> tempfile::TempDir {
        self.directory
            .take()
            .expect("only `stop` takes the directory")
    }

    /// Runs `hopmesh` with these arguments against this daemon.
    pub(super) fn run(&self, arguments: &[&str]) -> Done {
        let state_dir = self.directory().to_str().unwrap();
        hopmesh(&[&["--state-dir", state_dir], arguments].concat())
    }
}

impl Drop for FakeDaemon {
    fn drop(&mut self) {
        drop(self.stop.take());
        let ended = self.thread.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            ended.unwrap().unwrap();
        }
    }
}

/// Checks that a command sends this request, and that it succeeds with an empty reply of type `A`.
pub(super) fn assert_sends<R, A>(words: &[&str], request: R)
where
    R: Message + Default + PartialEq + std::fmt::Debug + 'static,
    A: Message + Default + 'static,
{
    let (sender, sent) = std::sync::mpsc::channel();
    let daemon = FakeDaemon::new().on(move |request: R| {
        sender.send(request).unwrap();
        Ok(A::default())
    });
    let done = daemon.run(words);
    assert_eq!(done.code, 0, "{words:?}: {done:?}");
    assert_eq!(sent.try_recv().unwrap(), request, "{words:?}");
}

/// The path of the method that takes requests of type `R`, according to the proto files.
fn path_of<R>() -> String {
    let request = std::any::type_name::<R>().rsplit("::").next().unwrap();
    let takes = format!("({request})");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../api/proto/hopmesh/v1");
    for file in folder.read_dir().unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let service = text
            .lines()
            .find_map(|line| line.strip_prefix("service ")?.strip_suffix(" {"));
        let mut methods = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("rpc "));
        let method = methods.find_map(|method| Some(method.split_once(&takes)?.0));
        if let (Some(service), Some(method)) = (service, method) {
            return format!("/hopmesh.v1.{service}/{method}");
        }
    }
    panic!("no method takes {request}")
}

/// A closure as the implementation of a method.
struct Closure<F>(Arc<Mutex<F>>);

impl<R, A, F: FnMut(R) -> Result<A, Status>> UnaryService<R> for Closure<F> {
    type Response = A;
    type Future = Ready<Result<Response<A>, Status>>;

    fn call(&mut self, request: tonic::Request<R>) -> Self::Future {
        let mut answer = self.0.lock().unwrap();
        ready((*answer)(request.into_inner()).map(Response::new))
    }
}

impl<R, A, F: FnMut(R) -> Vec<Result<A, Status>>> ServerStreamingService<R> for Closure<F> {
    type Response = A;
    type ResponseStream = Iter<std::vec::IntoIter<Result<A, Status>>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: tonic::Request<R>) -> Self::Future {
        let mut answer = self.0.lock().unwrap();
        ready(Ok(Response::new(iter((*answer)(request.into_inner())))))
    }
}
