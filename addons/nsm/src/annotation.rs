//! The entries `hopmesh/KEY` in the extra context of a connection, which describe a vwire to the
//! local program.

use nsm_protocol::connection::Connection;

const PREFIX: &str = "hopmesh/";

#[derive(Clone, Copy)]
pub(crate) enum Annotation {
    /// `client` or `endpoint`.
    Role,
    /// The name of the node at the other end.
    Node,
    /// The client, as `NODE/uid/UID`.
    Client,
    /// The addresses that the client has requested, separated by commas.
    Addresses,
    /// The reason why the vwire has closed.
    Closed,
}

impl Annotation {
    pub(crate) fn get(self, connection: &Connection) -> Option<&str> {
        connection
            .context
            .as_ref()?
            .extra_context
            .get(&self.key())
            .map(String::as_str)
    }

    pub(crate) fn set(self, connection: &mut Connection, value: &str) {
        connection
            .context
            .get_or_insert_default()
            .extra_context
            .insert(self.key(), value.into());
    }

    fn key(self) -> String {
        let name = match self {
            Self::Role => "role",
            Self::Node => "node",
            Self::Client => "client",
            Self::Addresses => "addresses",
            Self::Closed => "closed",
        };
        format!("{PREFIX}{name}")
    }
}

/// Annotates the connection of an end with this role, whose other end is on `node`. Removes the
/// annotations that the other end has written, so that programs can trust all of them.
pub(crate) fn describe_end(connection: &mut Connection, role: &str, node: &str) {
    connection
        .context
        .get_or_insert_default()
        .extra_context
        .retain(|key, _| !key.starts_with(PREFIX));
    Annotation::Role.set(connection, role);
    Annotation::Node.set(connection, node);
}

/// Annotates an endpoint's connection to the user `uid` of `node`.
pub(crate) fn describe_endpoint_end(connection: &mut Connection, node: &str, uid: u32) {
    describe_end(connection, "endpoint", node);
    Annotation::Client.set(connection, &format!("{node}/uid/{uid}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_from_the_other_end_are_removed() {
        let mut connection = Connection::default();
        Annotation::Closed.set(&mut connection, "forged");
        connection
            .context
            .as_mut()
            .unwrap()
            .extra_context
            .insert("other".into(), "kept".into());
        describe_endpoint_end(&mut connection, "laptop", 1000);
        let expected = [
            ("hopmesh/client", "laptop/uid/1000"),
            ("hopmesh/node", "laptop"),
            ("hopmesh/role", "endpoint"),
            ("other", "kept"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(connection.context.unwrap().extra_context, expected.into());
    }
}
