// Keeps a page up to date: listens to the node's stream, draws the charts, and shows a warning when
// the node stops responding. stream.go describes the events.
"use strict";

const live = document.getElementById("live");
const span = 120; // seconds that the charts show
const silenceLimit = 1500; // milliseconds without an event, after which the node counts as gone
let points = [];

// Preserve typed text, opened sections and the charts when the page is refreshed.
Object.assign(Idiomorph.defaults.callbacks, {
  beforeNodeMorphed: (old) => !old.hasAttribute?.("data-keep"),
  beforeAttributeUpdated: (name) => name !== "open",
});

// Charts

const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(name);
const short = (n) => String(Number(n.toPrecision(3)));

// scaled formats n in the largest unit that fits. Each unit is step times the previous one.
function scaled(n, step, units) {
  let i = 0;
  for (; n >= step && i < units.length - 1; i++) n /= step;
  return n === 0 ? "0" : short(n) + units[i];
}

// kinds describes each kind of chart. Each entry of "lines" is [read or write, field of the sample, dash pattern].
// "least" is the minimum height of the y axis, and "write" formats the labels of that axis.
const kinds = {
  iops: { lines: [["read", "iops"], ["write", "iops"]], least: 10, write: (n) => scaled(n, 1000, ["", "k", "M"]) },
  bytes: {
    lines: [["read", "bytes"], ["write", "bytes"]], least: 1 << 20, steps: Array.from({ length: 50 }, (_, i) => 2 ** i),
    write: (n) => scaled(n, 1024, [" B/s", " KiB/s", " MiB/s", " GiB/s"]),
  },
  latency: {
    lines: ["read", "write"].flatMap((flow) => [[flow, "p50_seconds"], [flow, "p99_seconds", [4, 4]]]), least: 0.001, noZero: true,
    write: (n) => scaled(n * 1e6, 1000, [" µs", " ms", " s"]),
  },
};

function makePlot(element) {
  const kind = kinds[element.dataset.plot];
  const axis = { stroke: colour("--soft"), grid: { stroke: colour("--edge"), width: 1 }, ticks: { show: false }, font: "11px Inter, system-ui, sans-serif" };
  const size = () => ({ width: element.clientWidth, height: element.clientHeight });
  const plot = new uPlot({
    ...size(), legend: { show: false }, cursor: { show: false }, padding: [10, 14, 0, 0],
    scales: { x: { time: false, range: [-span, 0] }, y: { range: (_, __, most) => [0, Math.max(most * 1.1, kind.least)] } },
    axes: [
      { ...axis, size: 24, incrs: [30, 60], values: (_, all) => all.map((s) => (s ? `−${-s} s` : "now")) },
      { ...axis, size: 66, space: 26, ...(kind.steps && { incrs: kind.steps }), values: (_, all) => all.map(kind.write) },
    ],
    series: [{}, ...kind.lines.map(([flow, , dash]) => ({ stroke: colour("--" + flow), width: dash ? 1 : 1.8, dash, points: { show: false } }))],
  }, [[], ...kind.lines.map(() => [])], element);
  new ResizeObserver(() => plot.setSize(size())).observe(element);
  return () => {
    const value = (p, flow, key) => (p.gap || (kind.noZero && !p[flow][key]) ? null : p[flow][key]);
    plot.setData([points.map((p) => p.time - points.at(-1).time), ...kind.lines.map(([flow, key]) => points.map((p) => value(p, flow, key)))]);
  };
}

const plots = [...document.querySelectorAll("[data-plot]")].map(makePlot);
const draw = () => plots.forEach((redraw) => redraw());
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);

function addPoints(more) {
  for (const p of more) {
    points = points.filter((old) => old.time > p.time - span && old.time < p.time);
    if (points.length && p.time - points.at(-1).time > 5) points.push({ time: p.time - 1, gap: true }); // no samples were taken
    points.push(p);
  }
  draw();
}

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
    addPoints(JSON.parse(event.data));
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
