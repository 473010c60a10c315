//! The path of a connection: a segment with a token for each program that the request has passed.
//!
//! A server calls [`enter`] on a request and [`leave`] on its reply. A client calls [`prepare`] on
//! a request and [`verify`] on the reply. Paths end at the manager, so no token crosses the mesh.
//! Plaintext peers need no tokens.

use std::time::SystemTime;

use serde_json::json;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::connection::{Connection, PathSegment};
use crate::limits::{SEGMENTS_MAX, TOKEN_LIFETIME};
use crate::token::Claims;
use crate::{Peer, denied};

/// The header with the caller's token.
const TOKEN_HEADER: &str = "nsm-client-token";
/// The header with the expiry of that token, in the format of RFC 3339.
const EXPIRY_HEADER: &str = "nsm-client-token-expires";

/// Checks a caller's path, and makes our segment its current and last one. Returns the end of the
/// lease.
///
/// The connection takes the ID of our segment. A caller repeats that ID in a refresh and can forge
/// it, so check the owner of any state that the ID selects. A plaintext caller may omit the path,
/// or set `expires` for a shorter lease.
///
/// # Errors
/// If the path is malformed, or [`denied`] for a wrong token.
pub fn enter(
    name: &str,
    caller: &Peer,
    metadata: &MetadataMap,
    connection: &mut Connection,
) -> Result<SystemTime, Status> {
    start("client", connection);
    let path = connection.path.get_or_insert_default();
    let index = path.index as usize;
    let segments = &mut path.path_segments;
    if index >= SEGMENTS_MAX
        || segments
            .get(index)
            .is_none_or(|segment| segment.id != connection.id)
    {
        return Err(Status::invalid_argument(
            "the path is too long, or its current segment lacks the connection's ID",
        ));
    }
    let known = segments
        .drain(index + 1..)
        .next()
        .filter(|own| own.name == name && !own.id.is_empty());
    let mut own = known.unwrap_or_else(|| PathSegment {
        name: name.to_owned(),
        id: new_id(),
        ..Default::default()
    });
    sign(&mut own, caller);
    connection.id.clone_from(&own.id);
    segments.push(own);
    if caller.certificate.is_some() {
        let previous = &mut segments[index];
        if let Some(token) = metadata
            .get(TOKEN_HEADER)
            .and_then(|token| token.to_str().ok())
        {
            previous.token = token.to_owned();
        }
        previous.expires = Some(
            caller
                .verify(&previous.token)
                .ok_or_else(denied)?
                .expires()
                .into(),
        );
        check_chain(segments)?;
    }
    path.index += 1;
    Ok(expiry(connection))
}

/// Restores the caller's index and connection ID after [`enter`]. Monitors get the connection
/// without this step.
pub fn leave(connection: &mut Connection) {
    let Some(path) = &mut connection.path else {
        return;
    };
    path.index = path.index.saturating_sub(1);
    if let Some(segment) = path.path_segments.get(path.index as usize) {
        connection.id.clone_from(&segment.id);
    }
}

/// Starts the path of a new connection, or renews our token in the server's last reply for a
/// refresh or a Close.
pub fn prepare(name: &str, server: &Peer, connection: &mut Connection) {
    start(name, connection);
    let path = connection.path.get_or_insert_default();
    path.index = 0;
    let own = &mut path.path_segments[0];
    own.id.clone_from(&connection.id);
    sign(own, server);
}

/// A call with our token in its headers, as NSM's programs make every call. An endpoint copies both
/// headers to our segment of the path, and warns if one is missing. Plaintext calls have no token.
pub fn with_token<T>(server: &Peer, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let mut own = PathSegment::default();
    sign(&mut own, server);
    if server.certificate.is_some()
        && let Ok(token) = own.token.parse()
        && let Ok(expiry) = own.expires.unwrap_or_default().to_string().parse()
    {
        request.metadata_mut().insert(TOKEN_HEADER, token);
        request.metadata_mut().insert(EXPIRY_HEADER, expiry);
    }
    request
}

/// Checks the path in a server's reply, and returns the end of the lease.
///
/// # Errors
/// [`denied`] for a wrong token.
pub fn verify(server: &Peer, connection: &Connection) -> Result<SystemTime, Status> {
    if server.certificate.is_some() {
        let segments = &connection.path.as_ref().ok_or_else(denied)?.path_segments;
        segments
            .get(1)
            .and_then(|next| server.verify(&next.token))
            .ok_or_else(denied)?;
        check_chain(segments)?;
    }
    Ok(expiry(connection))
}

/// The earliest expiry in the path, but at most [`TOKEN_LIFETIME`] from now.
#[must_use]
pub fn expiry(connection: &Connection) -> SystemTime {
    let segments = connection.path.iter().flat_map(|path| &path.path_segments);
    segments
        .filter_map(|segment| segment.expires?.try_into().ok())
        .fold(SystemTime::now() + TOKEN_LIFETIME, Ord::min)
}

/// A random ID for a connection or a segment.
#[must_use]
pub fn new_id() -> String {
    data_encoding::HEXLOWER.encode(&sdk::random::<16>())
}

/// The path of a call to Register or Unregister.
#[derive(Debug)]
pub struct Registration {
    /// The SPIFFE IDs for the field `path_ids` of the reply.
    pub path_ids: Vec<String>,
    /// The latest time at which the registration expires.
    pub expires: SystemTime,
    headers: MetadataMap,
}

impl Registration {
    /// Checks the caller's token.
    ///
    /// # Errors
    /// [`denied`] for a wrong token.
    pub fn check(caller: &Peer, metadata: &MetadataMap) -> Result<Self, Status> {
        let mut connection = Connection::default();
        let expires = enter("registry", caller, metadata, &mut connection)?;
        let mut path_ids = vec![caller.spiffe_id.clone()];
        let mut headers = MetadataMap::new();
        if let (Some(authority), Some(path)) = (caller.tls_authority(), connection.path) {
            let tokens: Vec<_> = path
                .path_segments
                .iter()
                .map(|segment| json!({"token": segment.token}))
                .collect();
            let header = json!({"Index": 0, "PathSegments": tokens}).to_string();
            headers.insert("path", header.parse().map_err(|_| denied())?);
            path_ids.push(authority.own_id.clone());
        }
        Ok(Self {
            path_ids,
            expires,
            headers,
        })
    }

    /// A reply with the header `path`, which stock endpoints require.
    pub fn respond<T>(&self, message: T) -> Response<T> {
        Response::from_parts(self.headers.clone(), message, tonic::Extensions::new())
    }
}

/// Creates the first segment, unless there is one.
fn start(name: &str, connection: &mut Connection) {
    let segments = &mut connection.path.get_or_insert_default().path_segments;
    if segments.is_empty() {
        if connection.id.is_empty() {
            connection.id = new_id();
        }
        segments.push(PathSegment {
            name: name.to_owned(),
            id: connection.id.clone(),
            ..Default::default()
        });
    }
}

fn sign(own: &mut PathSegment, neighbour: &Peer) {
    let authority = neighbour.tls_authority();
    let claims = Claims::new(
        authority.map_or("", |authority| &authority.own_id),
        vec![neighbour.spiffe_id.clone()],
    );
    own.token = authority
        .map(|authority| authority.path_signer.sign(&claims))
        .unwrap_or_default();
    own.expires = Some(claims.expires().into());
}

/// Checks that each token is unexpired and addressed to the subject of the next one.
fn check_chain(segments: &[PathSegment]) -> Result<(), Status> {
    let claims: Option<Vec<_>> = segments
        .iter()
        .map(|segment| Claims::unverified(&segment.token))
        .collect();
    let is_chained = claims.is_some_and(|claims| {
        claims
            .windows(2)
            .all(|pair| pair[0].aud.contains(&pair[1].sub))
    });
    is_chained.then_some(()).ok_or_else(denied)
}
