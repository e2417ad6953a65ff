// The frame around the pages, and the table of routes.

import { usePoll } from "./lib/poll.js";
import { h, html, render, useErrorBoundary, useLayoutEffect, useRef } from "./lib/preact.js";
import { useRoute } from "./lib/route.js";
import { ConnectionsPage } from "./pages/connections.js";
import { GroupPage } from "./pages/group.js";
import { GroupsPage } from "./pages/groups.js";
import { MemoryPage } from "./pages/memory.js";
import { OverviewPage } from "./pages/overview.js";
import { SettingsPage } from "./pages/settings.js";
import { TopicPage } from "./pages/topic.js";
import { TopicsPage } from "./pages/topics.js";
import { Heading, problem } from "./widgets/page.js";

const SECTIONS = {
  "": "Overview",
  topics: "Topics",
  groups: "Groups",
  connections: "Connections",
  memory: "Memory",
  settings: "Settings",
};

/** @param {ReturnType<typeof useRoute> & {broker?: Broker}} props */
function Page({ parts: [section, name, tab], query, broker }) {
  const [error] = useErrorBoundary((error) => console.error(error));
  if (error) return problem(`The console cannot show this page. Try to reload it. ${error}`);
  switch (section) {
    case "":
      return h(OverviewPage, { broker });
    case "topics":
      return name ? h(TopicPage, { name, tab, query }) : h(TopicsPage, {});
    case "groups":
      return name ? h(GroupPage, { id: name }) : h(GroupsPage, { broker });
    case "connections":
      return h(ConnectionsPage, { broker });
    case "memory":
      return h(MemoryPage, {});
    case "settings":
      return h(SettingsPage, { broker });
    default:
      return html`<${Heading} title="No such page" /><p><a href="#/">Go to the overview</a></p>`;
  }
}

function Console() {
  const route = useRoute();
  /** @type {import("./lib/poll.js").Polled<Broker>} */
  const { data: broker, error } = usePoll("broker");
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const page = route.parts.slice(0, 2).join("/");
  // Keyboards and screen readers continue at the start of the new page.
  useLayoutEffect(() => {
    main.current?.focus();
    scrollTo(0, 0);
  }, [page]);
  const links = Object.entries(SECTIONS).map(
    ([section, title]) => html`
      <a href="#/${section}" aria-current=${section === route.parts[0] && "page"}>${title}</a>`,
  );
  return html`
    <header>
      <span class="brand"><img src="icon.svg" alt="" width="24" height="24" />Ottla</span>
      <nav class="tabs" aria-label="Sections">${links}</nav>
      <small class="push">${[broker?.user, broker?.version].filter(Boolean).join(" · ")}</small>
    </header>
    <div class="outage" role="alert">
      ${error && html`<b>${error}</b> This page may be out of date. The console keeps trying.`}
    </div>
    <main class="stack" tabindex="-1" ref=${main}>${h(Page, { key: page, ...route, broker })}</main>`;
}

render(h(Console, {}), document.getElementById("console") ?? document.body);
