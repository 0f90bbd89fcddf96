// Keeps a page up to date: listens to the node's stream, repeats a search as it is typed, and shows a warning when
// the node stops responding. stream.go describes the events.
"use strict";

const live = document.getElementById("live");
const silenceLimit = 1500; // milliseconds without an event, after which the node counts as gone

// Preserve typed text, selected rows, opened sections and the charts when the page is refreshed.
Object.assign(Idiomorph.defaults.callbacks, {
  beforeNodeMorphed: (old) => !old.hasAttribute?.("data-keep"),
  beforeAttributeUpdated: (name) => name !== "open",
});

live.addEventListener("input", ({ target }) => target.type === "search" && htmx.trigger(live, "search"));
addEventListener("htmx:configRequest", ({ detail }) => {
  for (const search of live.querySelectorAll("input[type=search]")) detail.parameters[search.name] = search.value;
});

// The stream

let source, watchdog, retry;
const mark = (name, on) => document.body.classList.toggle(name, on);

function disconnect() {
  source?.close();
  clearTimeout(watchdog);
  clearTimeout(retry);
}

function connectLater(why) {
  disconnect();
  mark(why, true);
  retry = setTimeout(connect, 2000);
}

// alive is called for each event from the node. It clears the warning and restarts the timer that detects silence.
function alive() {
  mark("lost", false);
  watch(silenceLimit);
}

// watch shows the warning if no event arrives for limit milliseconds, and reconnects five seconds later.
function watch(limit) {
  clearTimeout(watchdog);
  watchdog = setTimeout(() => {
    mark("lost", true);
    watchdog = setTimeout(connect, 5000);
  }, limit);
}

// connect opens the stream, unless the page is hidden or paused. Such pages must not hold a connection, because
// browsers allow only six connections per host.
function connect() {
  disconnect();
  if (document.hidden || document.body.classList.contains("paused")) return;
  source = new EventSource(live.dataset.stream);
  source.onerror = () => connectLater("lost");
  source.addEventListener("beat", alive);
  source.addEventListener("wait", () => (alive(), connectLater("stale")));
  source.addEventListener("out", () => (disconnect(), location.reload()));
  source.addEventListener("tick", (event) => {
    alive();
    dispatchEvent(new CustomEvent("petal:points", { detail: JSON.parse(event.data) }));
    htmx.trigger(live, "tick");
  });
  watch(2 * silenceLimit);
}

// Mark the page as stale if it cannot be refreshed.
for (const failure of ["htmx:responseError", "htmx:sendError", "htmx:timeout"]) addEventListener(failure, () => mark("stale", true));
addEventListener("htmx:afterSwap", () => mark("stale", false));

const pause = document.getElementById("pause");
pause.hidden = false;
pause.addEventListener("click", () => {
  pause.setAttribute("aria-pressed", mark("paused"));
  connect();
});
document.addEventListener("visibilitychange", connect);
addEventListener("pageshow", connect);
addEventListener("pagehide", disconnect);
