// Draws the charts of a page, from the points that arrive with each tick.
"use strict";

const span = 120; // seconds that the charts show
let points = [];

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

addEventListener("petal:points", (event) => addPoints(event.detail));
