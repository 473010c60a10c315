//! Answers requests. The permissions of the socket decide who may send them.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::DescriptorStream;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use work_model::{Attach, Share};
use work_runtime::channel::Channel;
use work_runtime::{Action, Request, check, receive};

use crate::limits::{CALL_TIMEOUT, PROGRESS_INTERVAL, REQUESTS_MAX, STREAMS_MAX};
use crate::name::{self, Name, PRIVATE};
use crate::pods::{Pods, require_runnable};
use crate::stream::Client;
use crate::transfer::{self, Job};
use crate::{attach, fence, images, network, offer, probe, proxy, shares, version_0_2};

pub(crate) async fn serve() -> Result<()> {
    let input = std::io::stdin();
    let is_listening = rustix::net::sockopt::socket_acceptconn(&input) == Ok(true);
    ensure!(is_listening, "start hopmesh-work-runner.socket instead");
    let listener = std::os::unix::net::UnixListener::from(input.as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    let listener = UnixListener::from_std(listener)?;
    version_0_2::move_image_records();
    proxy::start().await?;
    let pods = Pods::adopt().await?;
    tokio::task::spawn_local(offer::enforce(Rc::clone(&pods)));
    tokio::task::spawn_local(Rc::clone(&pods).remove_remains());
    let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
    loop {
        let permit = Arc::clone(&requests).acquire_owned().await?;
        let pods = Rc::clone(&pods);
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted?,
            () = pods.bus.connection.closed() => bail!("the system bus has ended"),
        };
        tokio::task::spawn_local(async move {
            let _caller_is_gone = answer(&pods, stream).await;
            drop(permit);
        });
    }
}

async fn answer(pods: &Rc<Pods>, mut stream: UnixStream) -> Result<()> {
    let received = timeout(CALL_TIMEOUT, receive::<(String, Request)>(&mut stream)).await?;
    let (network, request) =
        match received.and_then(|both| check::label(&both.0).map(drop).map(|()| both)) {
            Ok(both) => both,
            Err(error) => return reply::<()>(stream, Err(error)).await,
        };
    if let Err(error) = pods.mount_storage(&network).await {
        return reply::<()>(stream, Err(error)).await;
    }
    match request {
        Request::Reserve(bytes) => reply(stream, pods.reserve(&network, bytes).await).await,
        Request::TryReserve { bytes, may_shrink } => {
            reply(
                stream,
                Ok(pods.try_reserve(&network, bytes, may_shrink).await),
            )
            .await
        }
        Request::Limit(offer) => reply(stream, offer::set(pods, &network, &offer).await).await,
        Request::Check(containers) => reply(stream, require_runnable(&containers)).await,
        Request::Pull {
            image,
            policy,
            logins,
        } => {
            let provided = images::provide(&network, &image, policy, &logins).await;
            // The disk is measured after each change.
            pods.all.send_modify(|_| {});
            reply(stream, provided.map(|image| image.digest)).await
        }
        Request::ImageVolumes { container, logins } => {
            reply(stream, images::volumes(&network, &container, &logins).await).await
        }
        Request::VolumeUse => reply(stream, offer::volume_use(&network).await).await,
        Request::List => reply(stream, Ok(pods.list(&network))).await,
        Request::Watch => watch(pods, &network, stream).await,
        Request::Volumes => {
            reply(
                stream,
                Ok(name::entries(
                    Path::new(PRIVATE).join(name::volumes(&network, true)),
                )),
            )
            .await
        }
        Request::Shares => reply(stream, Ok(shares::offered(&network))).await,
        Request::SetShares(wanted) => set_shares(pods, &network, &wanted, stream).await,
        Request::ListenOnLan(port) => {
            reply_with_descriptor(stream, shares::listen_on_lan(&network, &port)).await
        }
        Request::Transfer(transfer) => {
            let job = Job::tar(&network, transfer).await;
            run_job(DescriptorStream::new(stream, 0), job).await
        }
        Request::Restic(restic) => {
            let stream = DescriptorStream::new(stream, 0);
            let job = Job::restic(&network, restic).await.map(|(job, listener)| {
                stream.descriptors().send(listener.into());
                job
            });
            run_job(stream, job).await
        }
        Request::DiscardStaged => {
            reply(stream, name::remove(transfer::staged(&network)).await).await
        }
        Request::Pod(pod, action) => match Name::new(&network, &pod) {
            Ok(name) => act(pods, &name, action, stream).await,
            Err(error) => reply::<()>(stream, Err(error)).await,
        },
    }
}

async fn act(pods: &Rc<Pods>, name: &Name, action: Action, stream: UnixStream) -> Result<()> {
    let done = match action {
        Action::Connect(link) => {
            let _locked = pods.lock(name).await;
            let connected = async {
                pods.add(name)?;
                probe::record_address(name, &link)?;
                network::connect(name, link).await
            };
            return reply_with_descriptor(stream, connected.await).await;
        }
        Action::Listen => return reply_with_descriptor(stream, network::listen(name)).await,
        Action::Attach(request) => return attach(pods, name, request, stream).await,
        Action::Start(pod) => pods.start_pod(name, pod).await,
        Action::Context(context) => pods.set_context(name, context),
        Action::Extend(fence_ms) => fence::extend(name, fence_ms),
        Action::Redirect(ports) => {
            let _locked = pods.lock(name).await;
            network::redirect(name, &ports).await
        }
        Action::Route(routes) => {
            let _locked = pods.lock(name).await;
            network::route(name, &routes).await
        }
        Action::Isolate(isolation) => {
            let _locked = pods.lock(name).await;
            network::isolate(name, isolation.as_ref()).await
        }
        Action::Wires(annotation) => {
            let _locked = pods.lock(name).await;
            crate::wires::keep(&pods.bus, name, &annotation).await
        }
        Action::Stop => pods.stop_pod(name, Duration::MAX).await,
        Action::Kill => pods.stop_pod(name, Duration::ZERO).await,
        Action::RemoveVolumes => pods.remove_volumes(name).await,
        Action::CreateVolumes => transfer::create(name),
        Action::InstallStaged => pods.install_staged(name).await,
    };
    reply(stream, done).await
}

async fn set_shares(
    pods: &Rc<Pods>,
    network: &str,
    wanted: &BTreeSet<Share>,
    stream: UnixStream,
) -> Result<()> {
    let set = async {
        ensure!(
            stream.peer_cred()?.uid() == 0,
            "only root may offer parts of the machine: use sudo"
        );
        shares::set(pods, network, wanted).await
    };
    let result = set.await;
    reply(stream, result).await
}

async fn run_job(mut stream: DescriptorStream, job: Result<Job>) -> Result<()> {
    let job = match job {
        Ok(job) => job,
        Err(error) => return reply::<()>(stream, Err(error)).await,
    };
    reply(&mut stream, Ok(())).await?;
    let mut client = Channel::over(stream);
    let result = job.run(&mut client).await;
    client.output.finish(result.map(|()| String::new())).await;
    Ok(())
}

async fn watch(pods: &Pods, network: &str, mut stream: UnixStream) -> Result<()> {
    let mut changes = pods.all.subscribe();
    loop {
        reply(&mut stream, Ok(pods.list(network))).await?;
        // Changes in quick succession become one message.
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        tokio::select! {
            changed = changes.changed() => changed?,
            _closed = stream.read_u8() => return Ok(()),
        }
    }
}

async fn attach(pods: &Pods, name: &Name, request: Attach, mut stream: UnixStream) -> Result<()> {
    static STREAMS: Semaphore = Semaphore::const_new(STREAMS_MAX);
    let permit = STREAMS
        .try_acquire()
        .context("too many logs and commands are open on this machine");
    let (_permit, task) =
        match permit.and_then(|permit| Ok((permit, attach::find(pods, name, &request)?))) {
            Ok(both) => both,
            Err(error) => return reply::<()>(stream, Err(error)).await,
        };
    reply(&mut stream, Ok(())).await?;
    attach::relay(pods, &task, request, Client::new(stream)).await
}

async fn reply_with_descriptor(stream: UnixStream, result: Result<OwnedFd>) -> Result<()> {
    let stream = DescriptorStream::new(stream, 0);
    let sent = result.map(|descriptor| stream.descriptors().send(descriptor));
    reply(stream, sent.map(drop)).await
}

async fn reply<T: Serialize>(mut stream: impl AsyncWrite + Unpin, result: Result<T>) -> Result<()> {
    sdk::control::write(&mut stream, &result.map_err(|error| format!("{error:#}"))).await
}
