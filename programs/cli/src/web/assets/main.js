// The frame of the console: it loads the shared state, and shows the navigation and the page that the URL names.

import { html, render, useErrorBoundary, useLayoutEffect, useMemo, useState } from "/vendor/libraries.js";
import * as icons from "/vendor/libraries.js";
import { describeNetwork, Network } from "./network.js";
import { Access } from "./pages/access.js";
import { ADD_ONS, AddOn } from "./pages/add-ons.js";
import { Add } from "./pages/add.js";
import { Dns } from "./pages/dns.js";
import { Log } from "./pages/log.js";
import { Machine } from "./pages/machine.js";
import { Machines } from "./pages/machines.js";
import { Overview } from "./pages/overview.js";
import { Routes } from "./pages/routes.js";
import { Services } from "./pages/services.js";
import { Settings } from "./pages/settings.js";
import { Users } from "./pages/users.js";
import { useLocation } from "./router.js";
import { setPaused, SLOW_INTERVAL_MS, useQuery, useView } from "./server.js";
import { capitalised } from "./text.js";
import { Icon, Notice, Page, Waiting } from "./ui/elements.js";

// web/files.rs lists these paths too. A desktop user gets no link to a page that `needsRights`.
const PAGES = [
  { path: "/", title: "Overview", icon: icons.LayoutDashboard, Component: Overview },
  { path: "/machines", title: "Machines", icon: icons.Monitor, Component: Machines },
  { path: "/users", title: "Users", icon: icons.Users, Component: Users },
  { path: "/add", title: "Add", icon: icons.Plus, Component: Add, needsRights: true },
  { path: "/services", title: "Services", icon: icons.Server, Component: Services },
  { path: "/dns", title: "DNS", icon: icons.Globe, Component: Dns },
  { path: "/routes", title: "Routes", icon: icons.Route, Component: Routes },
  { path: "/access", title: "Access", icon: icons.ShieldCheck, Component: Access, needsRights: true },
  { path: "/log", title: "Log", icon: icons.ScrollText, Component: Log, needsRights: true },
  { path: "/settings", title: "Settings", icon: icons.Settings, Component: Settings, needsRights: true },
];

function Console() {
  const { pathname } = useLocation();
  const [, section, item = ""] = pathname.split("/");
  const status = useView("status");
  const machines = useView("machines");
  const addOns = useQuery("add_ons", {}, SLOW_INTERVAL_MS).data;
  const error = status.error ?? machines.error;
  const [isPaused, pause] = useState(false);
  useLayoutEffect(() => setPaused(isPaused), [isPaused]);
  const network = useMemo(
    () => status.data && machines.data && { ...describeNetwork(status.data, machines.data), addOns, error, isPaused },
    [status.data, machines.data, addOns, error, isPaused],
  );
  return html`
    <a class="skip button" href="#content">Skip to content</a>
    <${Sidebar} network=${network} pathname=${pathname} isPaused=${isPaused} pause=${pause} />
    <main id="content" tabindex="-1">
      ${error && html`<${Notice} tone="bad" title=${network ? "This page is out of date" : "This page cannot load"} text=${error} />`}
      ${isPaused && html`<${Notice} tone="warning" title="Updates are paused"><button onClick=${() => pause(false)}>Resume updates</button><//>`}
      ${!network && !error && html`<${Waiting} text="Loading" />`}
      <${Network.Provider} value=${network}>
        ${network && html`<${Content} key=${section} section=${section} item=${item} />`}
      <//>
    </main>`;
}

function Content({ section, item }) {
  const [error] = useErrorBoundary(reportError);
  if (error) {
    const text = `Reload the page, or use the command line. The error was: ${error.message}`;
    return html`<${Page} title="This page has failed"><${Notice} tone="bad" text=${text} /><//>`;
  }
  if (section === "machines" && item) return html`<${Machine} key=${item} name=${item} />`;
  if (section === "add-ons" && Object.hasOwn(ADD_ONS, item)) return html`<${AddOn} key=${item} list=${item} />`;
  const page = PAGES.find(({ path }) => path === `/${section}`);
  return page ? html`<${page.Component} tab=${item} />` : html`<${Page} title="There is no such page" />`;
}

function Sidebar({ network, pathname, isPaused, pause }) {
  const [isOpen, setOpen] = useState(false);
  const addOns = (network?.addOns?.lists ?? []).map((list) => ({ ...ADD_ONS[list], path: `/add-ons/${list}` }));
  const link = ({ path, title, icon }) => html`
    <a href=${path} aria-current=${`${pathname}/`.startsWith(`${path}/`) && "page"} onClick=${() => setOpen(false)}>
      <${Icon} of=${icon} />${title}
    </a>`;
  return html`
    <header class="sidebar ${isOpen ? "open" : ""}">
      <div class="brand">
        <img src="/assets/icon.svg" alt="" width="32" height="32" />
        <div><strong>Hopmesh</strong><small>${network?.domain}</small></div>
        <button class="plain menu" aria-label="Menu" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>
          <${Icon} of=${isOpen ? icons.X : icons.Menu} />
        </button>
      </div>
      <nav aria-label="Pages">
        ${PAGES.filter(({ needsRights }) => !(needsRights && network?.status.is_viewer)).map(link)}
        ${addOns.length > 0 && html`<small>Add-ons</small>`}
        ${addOns.map(link)}
      </nav>
      <div class="account">
        ${
          network &&
          html`
          <div>
            <strong>${network.status.node.name}</strong>
            <small>${network.status.is_revoked ? "Revoked" : capitalised(network.status.node.roles[0])} · ${network.status.version}</small>
          </div>`
        }
        <button class="plain" title="Pause updates" aria-pressed=${isPaused} onClick=${() => pause(!isPaused)}>
          <${Icon} of=${isPaused ? icons.Play : icons.Pause} />
        </button>
        <${ThemeButton} />
      </div>
    </header>`;
}

// The theme follows the system until the user chooses one.
function ThemeButton() {
  const [theme, setTheme] = useState(localStorage.getItem("theme") ?? "");
  useLayoutEffect(() => {
    document.documentElement.style.colorScheme = theme;
    localStorage.setItem("theme", theme);
  }, [theme]);
  const isDark = theme ? theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  const other = isDark ? "light" : "dark";
  return html`
    <button class="plain" title="Use the ${other} theme" onClick=${() => setTheme(other)}>
      <${Icon} of=${isDark ? icons.Sun : icons.Moon} />
    </button>`;
}

render(html`<${Console} />`, document.getElementById("console"));
