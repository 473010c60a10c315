//! Gives the proxy the certificates of our HTTPS services.

use std::sync::Arc;

use node::Node;

use super::Services;
use crate::proxy::Names;

impl Services {
    /// Reads the files of `https.certificates`. [`Self::refresh`] starts to use them.
    pub(in crate::driver) fn set_certificate_files(&mut self, paths: &[String]) {
        self.certificate_files.set_paths(paths);
        self.certificate_files.read();
    }

    /// An admin's CNAME can give a service another name.
    pub(super) fn follow_dns_entries(&mut self, node: &Node) {
        let entries = &node.access().policy().dns;
        if !Arc::ptr_eq(entries, &self.dns_entries) {
            self.dns_entries = entries.clone();
            self.refresh_certificates(node);
        }
    }

    pub(super) fn refresh_certificates(&self, node: &Node) {
        let mut names = Names::default();
        for ours in node.naming().published_services() {
            if !ours.is_https() {
                continue;
            }
            if let Some(issued) = node.certificates().latest_certificate(&ours.name) {
                names.add_issued(&ours.name, issued);
            }
            names.add_files(&ours.name, &self.certificate_files, &self.dns_entries);
        }
        self.proxy.set_names(names);
    }
}
