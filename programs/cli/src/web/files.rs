//! The console's files, which are part of the program. Browsers load them as they are, so there is
//! no build step.

/// Pairs each path with the content of its file.
macro_rules! files {
    ($($path:literal,)*) => { &[$((concat!("/", $path), include_str!($path))),*] };
}

const FILES: &[(&str, &str)] = files![
    "assets/examples/company.toml",
    "assets/examples/family.toml",
    "assets/examples/open.toml",
    "assets/examples/servers.toml",
    "assets/icon.svg",
    "assets/index.html",
    "assets/main.js",
    "assets/network.js",
    "assets/pages/access.js",
    "assets/pages/add-ons.js",
    "assets/pages/add.js",
    "assets/pages/dns.js",
    "assets/pages/exits.js",
    "assets/pages/log.js",
    "assets/pages/machine-actions.js",
    "assets/pages/machine.js",
    "assets/pages/machines.js",
    "assets/pages/overview.js",
    "assets/pages/phone.js",
    "assets/pages/policy.js",
    "assets/pages/routes.js",
    "assets/pages/selection.js",
    "assets/pages/services.js",
    "assets/pages/settings.js",
    "assets/pages/users.js",
    "assets/router.js",
    "assets/server.js",
    "assets/style/base.css",
    "assets/style/components.css",
    "assets/style/pages.css",
    "assets/style/table.css",
    "assets/text.js",
    "assets/ui/chart.js",
    "assets/ui/dialog.js",
    "assets/ui/editor.js",
    "assets/ui/elements.js",
    "assets/ui/form.js",
    "assets/ui/map.js",
    "assets/ui/table.js",
    "vendor/LICENSES.txt",
    "vendor/libraries.css",
    "vendor/libraries.js",
];

/// The first segments of the paths of pages. They share one file, whose script shows the page for
/// the path.
const PAGES: [&str; 11] = [
    "", "machines", "users", "add", "services", "dns", "routes", "access", "log", "settings",
    "add-ons",
];

/// A file for the browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct File {
    pub(super) media_type: &'static str,
    pub(super) content: &'static str,
}

/// The file at the path of a URL.
pub(super) fn find(path: &str) -> Option<File> {
    let is_page = PAGES.contains(&path.split('/').nth(1)?);
    let path = if is_page { "/assets/index.html" } else { path };
    let (_, content) = FILES.iter().find(|(known, _)| *known == path)?;
    let media_type = match path.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some(File {
        media_type,
        content,
    })
}
