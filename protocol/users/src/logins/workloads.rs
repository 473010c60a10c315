//! Decides about the token of a CI job or a pod.
//!
//! A token whose audience names no machine admits the first one that shows it. Admins publish the
//! digests of such tokens as application records, so that all of them know, also after a restart.

use std::time::Instant;

use minicbor::{Decode, Encode};
use wire::login::{LoginRefusal, LoginReply};
use wire::record::AppRecordName;
use wire::{Name, NodeId, cbor};

use super::VerifiedToken;

use crate::limits::{SPENT_TOKEN_RECORDS, TOKEN_LIFE_S_MAX, TOKEN_SKEW_S};
use crate::{UserCommands, UserQueries, UsersOutput};
use membership::LoginApplicant;

/// A token that a machine has used.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Spent {
    /// See [`VerifiedToken::unbound`].
    #[n(0)]
    digest: u64,
    /// The first bytes of the machine's id.
    #[n(1)]
    holder: u64,
    /// The token's expiry, in seconds since 1970.
    #[n(2)]
    expires_s: u64,
}

impl UserCommands<'_> {
    /// The workload that a machine joins with this token. `None` until the records of the other
    /// admins have arrived, and ours has the token.
    pub(super) fn accept_token(
        &mut self,
        token: &VerifiedToken,
        node: NodeId,
        now: Instant,
    ) -> Result<Option<Name>, LoginRefusal> {
        let unix_s = self.membership.queries().clock().system_s(now);
        let date = |claim| {
            token
                .claims
                .one(claim)
                .and_then(|it| it.parse::<f64>().ok())
        };
        let expires_s = date("exp").ok_or(LoginRefusal::InvalidToken)? as u64;
        let begins_s = date("nbf").unwrap_or(0.0) as u64;
        if expires_s <= unix_s || unix_s + TOKEN_SKEW_S < begins_s {
            return Err(LoginRefusal::InvalidToken);
        }

        let workload = self.queries().workload_of(token)?;
        let Some(digest) = token.unbound else {
            return Ok(Some(workload));
        };
        if expires_s > unix_s + TOKEN_LIFE_S_MAX {
            return Err(LoginRefusal::LastingToken);
        }

        let spent = Spent {
            digest,
            holder: node.0.first_chunk().copied().map_or(0, u64::from_be_bytes),
            expires_s,
        };
        Ok(self.spend(spent, now)?.then_some(workload))
    }

    /// Notes that a machine has used a token. Returns false until the note is stored.
    fn spend(&mut self, spent: Spent, now: Instant) -> Result<bool, LoginRefusal> {
        let name = format!("sso/spent-{}", spent.digest % SPENT_TOKEN_RECORDS);
        let name: AppRecordName = name.parse().expect("this is a valid name");
        let records = self.view.directory.app_records().clone();
        if !records.is_complete_for(&name) {
            self.users.outputs.push_back(UsersOutput::FindRecord(name));
            return Ok(false);
        }

        // The snapshot may lack our own latest change.
        let mut own = decode(self.view.directory.own_app_record(&name).unwrap_or(&[]));
        let published = records.with_name(&name).iter();
        let of_admins = published.filter(|it| self.membership.members().is_admin(&it.owner()));
        let mut all = of_admins
            .flat_map(|it| decode(it.value()))
            .chain(own.clone());
        if all.any(|it| it.digest == spent.digest && it.holder != spent.holder) {
            return Err(LoginRefusal::SpentToken);
        }

        // The admission waits for the record, so that a crash cannot leave the token unspent.
        if own.contains(&spent) {
            return Ok(true);
        }

        let unix_s = self.membership.queries().clock().system_s(now);
        own.retain(|it| unix_s < it.expires_s.saturating_add(TOKEN_SKEW_S));
        own.push(spent);
        let value = cbor::encode(&own);
        let room = self.view.directory.must_have_room(&name, &value, false);
        room.map_err(|_| LoginRefusal::Unable)?;
        self.users
            .outputs
            .push_back(UsersOutput::PutRecord(name, value));
        Ok(false)
    }

    pub(super) fn admit_workload(&mut self, name: &Name, applicant: LoginApplicant, now: Instant) {
        let Some(workload) = self.users.logins.settings.workloads.get(name) else {
            let reply = LoginReply::Refused(LoginRefusal::UnknownWorkload);
            return self.reply(&applicant, reply, now);
        };

        let tags = workload.tag_names();
        self.membership.with(
            |membership, context| membership.admit_for_workload(applicant, name, tags, context),
            now,
        );
    }
}

impl UserQueries<'_> {
    /// The first workload whose issuer has signed a token, and whose conditions it meets.
    fn workload_of(self, token: &VerifiedToken) -> Result<Name, LoginRefusal> {
        let mut workloads = self.login_settings().workloads.iter();
        let found = workloads.find(|(name, workload)| {
            token.workloads.contains(name) && token.claims.meet(&workload.claims)
        });
        let (name, _) = found.ok_or(LoginRefusal::UnknownWorkload)?;
        Ok(name.clone())
    }
}

fn decode(value: &[u8]) -> Vec<Spent> {
    cbor::decode(value).unwrap_or_default()
}
