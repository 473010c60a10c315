//! The settings of single sign-on. `renewal` has the login of this machine's user.

mod renewal;

use std::sync::Arc;
use std::time::Instant;

use hopmesh::engine::Driver;
use node::{AccessCommands, CommandError};
use platform::clock;
use policy::sso::{Provider, Workload};
use tonic::{Request, Response, Status};
use wire::Name;

pub(crate) use self::renewal::Renewing;
use super::convert::{invalid, parse_name_set, parse_node, status, texts};
use super::{Replies, Reply};
use crate::control_thread::ControlThread;
use crate::sso::{Issuer, Source, check_keys};

/// The default of [`Provider::period_s`]. Checks find a disabled account much sooner, and each login
/// stays in the ledger.
const PERIOD_S: u64 = 90 * 24 * 3600;
/// The default of [`Provider::check_interval_s`]: three chances within an hour.
const CHECK_INTERVAL_S: u64 = 20 * 60;
/// The scopes that every login needs.
const NEEDED_SCOPES: [&str; 2] = ["openid", "email"];
/// The scopes that are requested by default if the provider lists them. Some refuse unknown ones.
const USEFUL_SCOPES: [&str; 3] = ["profile", "groups", "offline_access"];

#[tonic::async_trait]
impl api::sso_server::Sso for ControlThread {
    async fn get(&self, _: Request<api::GetSsoRequest>) -> Reply<api::SsoSettings> {
        let found = self.run(|driver| Ok(settings(driver)));
        found.await.map(Response::new)
    }

    async fn set_provider(
        &self,
        call: Request<api::SetProviderRequest>,
    ) -> Reply<api::SsoSettings> {
        let request = call.into_inner();
        let wanted = request.provider.unwrap_or_default();
        let issuer = self.discover(&wanted.issuer, wanted.ca.as_deref()).await?;

        let mut provider = provider_from(wanted, request.client_secret, &issuer)?;
        if request.keeps_client_secret && provider.client_secret.is_none() {
            let present = self.run(|driver| Ok(driver.users().login_settings().provider.clone()));
            let is_same_client = |it: &Arc<Provider>| {
                it.issuer == provider.issuer && it.client_id == provider.client_id
            };
            let present = present.await?.filter(is_same_client);
            provider.client_secret = present.and_then(|it| it.client_secret.clone());
        }
        let changed = self.change(move |driver, now| {
            let present = settings(driver).provider.unwrap_or_default();
            if request.seen.is_some_and(|seen| seen != present) {
                return Err(CommandError::PolicyChanged);
            }
            driver.access_mut().set_provider(Some(&provider), now)?;
            Ok(settings(driver))
        });
        changed.await.map(Response::new)
    }

    async fn remove_provider(
        &self,
        _: Request<api::RemoveProviderRequest>,
    ) -> Reply<api::SsoSettings> {
        self.change_sso(|access, now| access.set_provider(None, now))
            .await
    }

    async fn set_workload(
        &self,
        call: Request<api::SetWorkloadRequest>,
    ) -> Reply<api::SsoSettings> {
        let wanted = call.into_inner().workload.unwrap_or_default();
        let name: Name = wanted.name.parse().map_err(invalid)?;
        let workload = Workload {
            issuer: wanted.issuer,
            keys: wanted.keys,
            ca: wanted.ca,
            claims: wanted.claims,
            tags: texts(parse_name_set(&wanted.tags)?),
        };
        workload.check().map_err(invalid)?;

        match &workload.keys {
            Some(keys) => check_keys(keys).map_err(|failure| invalid(failure.detail))?,
            None => drop(
                self.discover(&workload.issuer, workload.ca.as_deref())
                    .await?,
            ),
        }
        self.change_sso(move |access, now| access.set_workload(&name, Some(&workload), now))
            .await
    }

    async fn remove_workload(
        &self,
        call: Request<api::RemoveWorkloadRequest>,
    ) -> Reply<api::SsoSettings> {
        let name: Name = call.get_ref().name.parse().map_err(invalid)?;
        let description = format!("workload {name}");
        let removed = self.change_sso(move |access, now| access.set_workload(&name, None, now));
        match self.remove_once(description, removed).await? {
            Some(reply) => Ok(reply),
            None => self.get(Request::new(api::GetSsoRequest {})).await,
        }
    }

    async fn confirm(
        &self,
        call: Request<api::ConfirmLoginRequest>,
    ) -> Reply<api::ConfirmLoginReply> {
        let request = call.into_inner();
        let user: Name = request.user.parse().map_err(invalid)?;
        let admin = parse_node(request.admin)?;

        let description = format!("login {user} {}", request.machine);
        let confirmation = async {
            let confirmed = self.run(move |driver| {
                let mut logins = driver.users_mut();
                logins
                    .confirm(user, &admin, request.machine)
                    .map_err(status)
            });
            if let Some(request) = confirmed.await? {
                self.request(request).await?;
            }
            self.note_change(true);
            Ok(())
        };
        self.remove_once(description, confirmation).await?;
        Ok(Response::new(api::ConfirmLoginReply {}))
    }

    type RenewStream = Replies<api::LoginStep>;

    async fn renew(&self, call: Request<api::RenewLoginRequest>) -> Reply<Self::RenewStream> {
        let steps = renewal::begin(self.clone(), call.get_ref().uses_code).await?;
        Ok(Response::new(steps))
    }
}

impl ControlThread {
    async fn change_sso(
        &self,
        command: impl FnOnce(&mut AccessCommands<'_>, Instant) -> Result<(), CommandError>
        + Send
        + 'static,
    ) -> Reply<api::SsoSettings> {
        let changed = self.change(|driver, now| {
            command(&mut driver.access_mut(), now)?;
            Ok(settings(driver))
        });
        changed.await.map(Response::new)
    }

    /// Fetches the facts about an issuer, so that a mistake shows before the first login does.
    async fn discover(&self, url: &str, ca: Option<&str>) -> Result<Arc<Issuer>, Status> {
        let source = self.with_daemon(|daemon, driver| {
            driver.membership().must_be_admin().map_err(status)?;
            Ok(Source::new(
                daemon.sso.issuers.clone(),
                driver.web_connector(),
            ))
        });
        let found = source.await?.discover(url, ca).await;
        found.map_err(|failure| {
            Status::failed_precondition(format!(
                "cannot read the issuer's settings ({}): check --issuer, and add --ca if it has a \
                 private CA",
                failure.detail
            ))
        })
    }
}

/// A provider with the defaults for everything that the request leaves open.
fn provider_from(
    wanted: api::Provider,
    client_secret: Option<String>,
    issuer: &Issuer,
) -> Result<Provider, Status> {
    let metadata = &issuer.metadata;
    let (Some(page), Some(_)) = (&metadata.authorization_endpoint, &metadata.token_endpoint) else {
        return Err(Status::failed_precondition(
            "this issuer has no login page: for CI jobs and pods, use `hopmesh sso workload set`",
        ));
    };

    let mut scopes = wanted.scopes;
    if scopes.is_empty() {
        let is_listed = |scope: &&str| metadata.scopes_supported.iter().any(|it| it == scope);
        let useful = USEFUL_SCOPES.into_iter().filter(is_listed);
        scopes = texts(NEEDED_SCOPES.into_iter().chain(useful));
    }
    if !scopes.iter().any(|scope| scope == "openid") {
        scopes.insert(0, "openid".to_owned());
    }

    let text_or = |text: String, default: &str| {
        if text.is_empty() {
            default.to_owned()
        } else {
            text
        }
    };
    let seconds_or = |seconds, default| if seconds == 0 { default } else { seconds };
    let groups = wanted.groups.into_iter();
    Ok(Provider {
        issuer: wanted.issuer,
        page: page.to_string(),
        ca: wanted.ca,
        client_id: wanted.client_id,
        client_secret,
        asks_consent: !wanted.skips_consent && scopes.iter().any(|it| it == "offline_access"),
        scopes,
        domains: texts(wanted.domains.iter().map(|it| it.to_ascii_lowercase())),
        permitted_groups: wanted.permitted_groups,
        claims: wanted.claims,
        verified_claim: text_or(wanted.verified_claim, "email_verified"),
        groups_claim: text_or(wanted.groups_claim, "groups"),
        groups: groups.map(|it| (it.provider, it.network)).collect(),
        period_s: seconds_or(wanted.period_s, PERIOD_S),
        check_interval_s: seconds_or(wanted.check_interval_s, CHECK_INTERVAL_S),
        checks_accounts: !wanted.skips_checks,
        trusts_codes: wanted.trusts_codes,
    })
}

fn settings(driver: &mut Driver) -> api::SsoSettings {
    let link = driver.users_mut().login_link(clock::now()).ok();
    let settings = driver.users().login_settings();
    api::SsoSettings {
        provider: settings.provider.as_deref().cloned().map(provider),
        workloads: settings.workloads.iter().map(workload).collect(),
        link: link.map(|link| link.to_string()),
        audience: wire::login::audience(&driver.membership().claims().network, None),
        redirect_uri: wire::login::REDIRECT_URI.to_owned(),
        ..<_>::default()
    }
}

fn provider(provider: Provider) -> api::Provider {
    let mapping = |(provider, network)| api::GroupMapping { provider, network };
    api::Provider {
        issuer: provider.issuer,
        client_id: provider.client_id,
        ca: provider.ca,
        scopes: provider.scopes,
        skips_consent: !provider.asks_consent,
        domains: provider.domains,
        permitted_groups: provider.permitted_groups,
        claims: provider.claims,
        verified_claim: provider.verified_claim,
        groups_claim: provider.groups_claim,
        groups: provider.groups.into_iter().map(mapping).collect(),
        period_s: provider.period_s,
        check_interval_s: provider.check_interval_s,
        skips_checks: !provider.checks_accounts,
        trusts_codes: provider.trusts_codes,
    }
}

fn workload((name, workload): (&Name, &Workload)) -> api::Workload {
    api::Workload {
        name: name.to_string(),
        issuer: workload.issuer.clone(),
        keys: workload.keys.clone(),
        ca: workload.ca.clone(),
        claims: workload.claims.clone(),
        tags: workload.tags.clone(),
    }
}
