//! The full names under which this machine serves its HTTPS services, each with its certificate.
//!
//! | name of the service `photos` | certificate |
//! |---|---|
//! | `photos.home.internal` | from the network's CA |
//! | `photos.example.com` | from a file, if that has this name or `*.example.com` |
//! | `pics.example.com`, if admins have made it a CNAME of `photos` | the same |

use std::collections::BTreeMap;
use std::sync::Arc;

use node::Certificate;
use policy::dns::{Entries, Value};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};
use wire::Name;

use super::CertificateFiles;
use crate::tls::{HTTP_1, HTTP_2};

/// All names that have a certificate.
#[derive(Debug, Default)]
pub(crate) struct Names {
    by_domain: BTreeMap<String, Certified>,
    /// The full name that stands for each short name.
    usual: BTreeMap<Name, String>,
}

/// A full name with a certificate.
#[derive(Debug, Clone)]
pub(super) struct Certified {
    pub(super) domain: String,
    pub(super) service: Name,
    pub(super) settings: Arc<ServerConfig>,
    pub(super) origin: Origin,
}

/// The reason why a service has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::proxy) enum Origin {
    /// It is in the zone, and the network's CA has certified it.
    Authority,
    /// A file covers it, and it starts with the service's name. It may not resolve.
    Namesake,
    /// A file covers it, and it is a CNAME of the service.
    Alias,
}

impl Names {
    /// Adds the name of a service that the network's CA has certified.
    pub(crate) fn add_issued(&mut self, service: &Name, certificate: Certificate) {
        let chain = certificate.chain.into_iter().map(Into::into).collect();
        let key = PrivateKeyDer::Pkcs8(certificate.key.to_vec().into());
        match tls_settings(chain, key) {
            Ok(settings) => self.insert(Certified {
                domain: certificate.domain,
                service: service.clone(),
                settings,
                origin: Origin::Authority,
            }),
            Err(error) => tracing::warn!(%service, %error, "cannot use a certificate"),
        }
    }

    /// Adds the names of a service that the files cover. They replace those of the network's CA.
    pub(crate) fn add_files(&mut self, service: &Name, files: &CertificateFiles, dns: &Entries) {
        for certificate in files.certificates() {
            let certified = |domain, origin| Certified {
                domain,
                service: service.clone(),
                settings: certificate.settings.clone(),
                origin,
            };

            let parents = certificate.names.iter().filter_map(|it| it.split_once('.'));
            let namesakes = parents.map(|(_, parent)| format!("{service}.{parent}"));
            // An admin's CNAME may give such a name to another service.
            let is_free = |name: &String| aliases(dns).all(|(alias, _)| alias != *name);
            for name in namesakes.filter(|name| certificate.covers(name) && is_free(name)) {
                self.insert(certified(name, Origin::Namesake));
            }

            for (alias, target) in aliases(dns) {
                if target == service.as_str() && certificate.covers(&alias) {
                    // It is known to resolve, and its users need not trust the network's CA.
                    self.usual.insert(service.clone(), alias.clone());
                    self.insert(certified(alias, Origin::Alias));
                }
            }
        }
    }

    fn insert(&mut self, certified: Certified) {
        let domain = certified.domain.clone();
        let usual = self.usual.entry(certified.service.clone());
        usual.or_insert_with(|| domain.clone());
        self.by_domain.insert(domain, certified);
    }

    pub(super) fn namesake(&self, service: &Name) -> Option<String> {
        let is_wanted = |it: &&Certified| it.service == *service && it.origin == Origin::Namesake;
        Some(self.by_domain.values().find(is_wanted)?.domain.clone())
    }

    /// Looks up a full name, or the short name of a service.
    pub(super) fn find(&self, name: &str) -> Option<&Certified> {
        let usual = || self.by_domain.get(self.usual.get(&name.parse().ok()?)?);
        self.by_domain.get(name).or_else(usual)
    }
}

/// The admins' CNAMEs from a name outside the zone to one within it.
fn aliases(dns: &Entries) -> impl Iterator<Item = (String, &str)> {
    dns.records.iter().filter_map(|(name, values)| {
        let [Value::Cname(target)] = &values[..] else {
            return None;
        };
        let target = target.in_zone()?;
        name.in_zone().is_none().then(|| (name.full(""), target))
    })
}

pub(super) fn tls_settings(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but is our only provider"
    )]
    let builder = ServerConfig::builder().with_no_client_auth();
    let mut settings = builder.with_single_cert(chain, key)?;
    settings.alpn_protocols = vec![HTTP_2.to_vec(), HTTP_1.to_vec()];
    Ok(Arc::new(settings))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::https::files::tests::files_for;

    #[test]
    fn a_file_serves_the_namesakes_and_the_aliases_that_it_covers() {
        let files = files_for(&["*.example.com", "example.com", "git.example.org"]);
        let mut dns = Entries::default();
        for (alias, target) in [
            ("example.com.", "wiki"),
            ("photos.example.com.", "git"),
            ("a.b.example.com.", "wiki"),
        ] {
            let values = vec![Value::Cname(target.parse().unwrap())];
            dns.records.insert(alias.parse().unwrap(), values);
        }
        let mut names = Names::default();
        for service in ["git", "photos", "wiki"] {
            names.add_files(&service.parse().unwrap(), &files, &dns);
        }

        let served = names.by_domain.iter();
        let served: Vec<_> = served
            .map(|(domain, it)| format!("{domain} {}", it.service))
            .collect();
        let expected = [
            "example.com wiki",
            "git.example.com git",
            "git.example.org git",
            "photos.example.com git",
            "wiki.example.com wiki",
        ];
        assert_eq!(served, expected);
        assert_eq!(names.find("wiki").unwrap().domain, "example.com");
    }
}
