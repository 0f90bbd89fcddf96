// Draws the charts of a page: the current load from the points that arrive with each tick, and the history from
// the data that history.go serves.
"use strict";

const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(name);
const short = (n) => String(Number(n.toPrecision(n < 1000 ? 3 : 4)));

// scaled formats n in the largest unit that fits. Each unit is step times the previous one.
function scaled(n, step, units) {
  let i = 0;
  for (; n >= step && i < units.length - 1; i++) n /= step;
  return n === 0 ? "0" : short(n) + units[i];
}

// These are the quantities. "least" is the minimum height of the y axis, and "write" formats a value.
const powersOfTwo = Array.from({ length: 64 }, (_, i) => 2 ** i);
const sizeUnits = [" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"];
const commands = { least: 10, write: (n) => scaled(n, 1000, ["", "k", "M"]) };
const bandwidth = { least: 1 << 20, steps: powersOfTwo, write: (n) => scaled(n, 1024, sizeUnits.map((unit) => unit + "/s")) };
const latency = { least: 0.001, noZero: true, write: (n) => scaled(n * 1e6, 1000, [" µs", " ms", " s"]) };
const space = { least: 1 << 20, steps: powersOfTwo, level: true, write: (n) => scaled(n, 1024, sizeUnits) };

// A line has a label, the name of a colour, a function that takes its value from a point, and perhaps a dash pattern.
const flows = (key, dash) => ["read", "write"].map((flow) => ({ label: flow, colour: flow, value: (p) => p[flow]?.[key], dash }));
const spaceLine = (key, colour, dash) => ({ label: key, colour, value: (p) => p.space && (p.space[key] ?? 0), dash });
const kinds = {
  iops: { ...commands, lines: flows("iops") },
  bytes: { ...bandwidth, lines: flows("bytes") },
  latency: { ...latency, lines: [...flows("p50_seconds"), ...flows("p99_seconds", [4, 4])] },
  mean: { ...latency, lines: flows("mean_seconds") },
  space: { ...space, lines: [spaceLine("used", "accent"), spaceLine("total", "soft", [4, 4])] },
  promised: { ...space, lines: [spaceLine("promised", "warning"), spaceLine("total", "soft", [4, 4])] },
};

// valuesOf returns the values of each line of a chart. Unknown values are null, which leaves a gap.
const valuesOf = (kind, points) => kind.lines.map((line) => points.map((p) => (kind.noZero ? line.value(p) || null : line.value(p) ?? null)));

// isolated returns the indexes of the values without a neighbour. A line does not show them, so they are drawn as dots.
const isolated = (plot, line) => plot.data[line].flatMap((y, i, all) => (y !== null && (all[i - 1] ?? all[i + 1] ?? null) === null ? [i] : []));

// makePlot draws an empty chart into an element. The third argument has the options that concern time.
function makePlot(element, kind, { scale, axis: timeAxis, ...options }) {
  const axis = { stroke: colour("--soft"), grid: { stroke: colour("--edge"), width: 1 }, ticks: { show: false }, font: "11px Inter, system-ui, sans-serif" };
  const size = () => ({ width: element.clientWidth, height: element.clientHeight });
  const plot = new uPlot({
    ...size(), legend: { show: false }, cursor: { show: false }, padding: [10, 22, 0, 0], ...options,
    scales: { x: scale, y: { range: (_, __, most) => [0, Math.max(most * 1.1, kind.least)] } },
    axes: [
      { ...axis, size: 24, ...timeAxis },
      { ...axis, size: 66, space: 26, ...(kind.steps && { incrs: kind.steps }), values: (_, all) => all.map(kind.write) },
    ],
    series: [{}, ...kind.lines.map((line) => ({
      stroke: colour("--" + line.colour), width: line.dash ? 1 : 1.8, dash: line.dash,
      points: { show: false, filter: isolated, size: 4, fill: colour("--" + line.colour) },
    }))],
  }, [[], ...kind.lines.map(() => [])], element);
  new ResizeObserver(() => plot.setSize(size())).observe(element);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => plot.redraw(true, true));
  return plot;
}

// The current load

const span = 120; // seconds that the charts show
let points = [];

const plots = [...document.querySelectorAll("[data-plot]")].map((element) => {
  const kind = kinds[element.dataset.plot];
  const plot = makePlot(element, kind, {
    scale: { time: false, range: [-span, 0] },
    axis: { incrs: [30, 60], values: (_, all) => all.map((s) => (s ? `−${-s} s` : "now")) },
  });
  return () => plot.setData([points.map((p) => p.time - points.at(-1).time), ...valuesOf(kind, points)]);
});

addEventListener("petal:points", (event) => {
  for (const p of event.detail) {
    points = points.filter((old) => old.time > p.time - span && old.time < p.time);
    if (points.length && p.time - points.at(-1).time > 5) points.push({ time: p.time - 1 }); // no samples were taken
    points.push(p);
  }
  plots.forEach((draw) => draw());
});

// The history

const clock = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const date = { day: "numeric", month: "short" };
const formatTime = (seconds, format) => new Date(seconds * 1000).toLocaleString("en-GB", format);

// intervalsOf returns a point for each interval of a history, with its time in seconds. That of a gap has only its time.
function intervalsOf(data) {
  const seconds = (text) => Date.parse(text) / 1000;
  const recorded = new Map(data.points.map((p) => [seconds(p.time), p]));
  const all = [];
  for (let time = seconds(data.from); time <= seconds(data.to); time += data.step_seconds) all.push({ ...recorded.get(time), time });
  return all;
}

// summary describes the values of one line in words. The mean of latencies is left out, because the intervals have
// different numbers of commands.
function summary(kind, values) {
  const known = values.filter((y) => y !== null);
  if (!known.length) return "none";
  if (kind.level) {
    const [first, last] = [known[0], known.at(-1)].map(kind.write);
    return first === last ? last : `from ${first} to ${last}`;
  }
  const highest = `highest ${kind.write(Math.max(...known))}`;
  return kind.noZero ? `lowest ${kind.write(Math.min(...known))}, ${highest}` : `mean ${kind.write(known.reduce((a, b) => a + b) / known.length)}, ${highest}`;
}

// makePastPlot returns a function that shows a history in an element. The list that follows the element is the legend
// and the text of the chart: it shows a summary, or the values under the pointer.
function makePastPlot(element) {
  const kind = kinds[element.dataset.past];
  let intervals = [], step = 60;
  const describe = (plot) => {
    const at = intervals[plot.cursor.idx ?? -1];
    element.nextElementSibling.replaceChildren(...kind.lines.map((line, i) => {
      const item = document.createElement("li"), values = plot.data[i + 1], y = values[plot.cursor.idx];
      const text = at ? `${y === null ? "none" : kind.write(y)} at ${formatTime(at.time, { ...date, ...clock })}` : summary(kind, values);
      return Object.assign(item, { className: "line-" + line.colour, textContent: `${line.label}: ${text}` });
    }));
  };
  const shade = (plot) => {
    plot.ctx.fillStyle = colour("--warning-back")();
    for (const p of intervals.filter((p) => p.missing)) {
      const [left, right] = [p.time - step / 2, p.time + step / 2].map((time) => Math.round(plot.valToPos(time, "x", true)));
      plot.ctx.fillRect(left, plot.bbox.top, right - left, plot.bbox.height);
    }
  };
  const plot = makePlot(element, kind, {
    scale: { range: (_, first, last) => (intervals.length ? [first - step / 2, last + step / 2] : [null, null]) },
    axis: { space: 64, values: (_, all) => all.map((time) => formatTime(time, step < 3600 ? clock : date)) },
    cursor: { y: false, drag: { x: false }, points: { show: false } }, hooks: { setCursor: [describe], drawClear: [shade] },
  });
  return (all, seconds) => {
    [intervals, step] = [all, seconds];
    plot.setData([all.map((p) => p.time), ...valuesOf(kind, all)]);
    describe(plot);
  };
}

function showHistory(card) {
  const charts = [...card.querySelectorAll("[data-past]")].map(makePastPlot);
  const buttons = [...card.querySelectorAll("button")];
  const table = card.querySelector("#history-table"), notes = card.querySelector("#history-notes");
  let range = buttons.find((b) => b.value === sessionStorage.getItem("range"))?.value ?? "hour", latest = 0;
  const withRange = (address) => {
    const url = new URL(address, location);
    url.searchParams.set("range", range);
    return url;
  };
  async function load() {
    const request = ++latest;
    buttons.forEach((b) => b.setAttribute("aria-pressed", b.value === range));
    table.href = withRange(table.href);
    const data = await fetch(withRange(card.dataset.history)).then((r) => r.json()).catch(() => ({ notes: ["The history cannot be loaded"] }));
    if (request !== latest) return;
    const intervals = data.points ? intervalsOf(data) : [], sentences = data.notes ?? [];
    if (intervals.some((p) => p.missing)) sentences.push("The incomplete intervals are shaded");
    if (data.points?.length === 0) sentences.push("Nothing is recorded for this period");
    charts.forEach((show) => show(intervals, data.step_seconds));
    const text = sentences.map((s) => s.replace(/\.?$/, ".")).join(" ");
    if (notes.textContent !== text) notes.textContent = text; // a screen reader announces each change
    card.dataset.shown = range;
  }
  buttons.forEach((b) => b.addEventListener("click", () => (sessionStorage.setItem("range", (range = b.value)), load())));
  setInterval(() => document.hidden || document.body.matches(".paused, .lost") || load(), 30000);
  load();
}

document.querySelectorAll("[data-history]").forEach(showHistory);
