// Charts of the samples of `Diagnosis.History`.

import { html, uPlot, useLayoutEffect, useRef, useState } from "/vendor/libraries.js";
import { bytes, delay, rate } from "../text.js";
import { useWidth } from "./elements.js";

const HEIGHT_PX = 170;
const HOUR_S = 3600;
// A daemon that has just started gets a shorter axis, but at least this one.
const SPAN_MIN_S = 300;
// The rate of a shorter sample is mostly noise.
const DURATION_MIN_S = 2;
// A longer time without a sample interrupts the line.
const GAP_MIN_S = 10;
// A canvas cannot use the style sheet. These colours suit both themes.
const COLOURS = { first: "#14a38b", second: "#7b7cf0", text: "#78838c", grid: "#8090a024" };
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

const TRAFFIC = [
  { label: "Received", colour: COLOURS.first, value: (sample) => (8 * sample.rx_bytes) / sample.duration_s },
  { label: "Sent", colour: COLOURS.second, value: (sample) => (8 * sample.tx_bytes) / sample.duration_s },
];
const DELAY = [{ label: "Round trip", colour: COLOURS.first, value: (sample) => sample.rtt_ms }];

export function TrafficChart({ samples: all }) {
  const samples = lastHour(all);
  const sum = (field) => bytes(samples.reduce((total, sample) => total + sample[field], 0));
  const summary = `${sum("rx_bytes")} received, ${sum("tx_bytes")} sent`;
  return html`<${Chart} samples=${samples} lines=${TRAFFIC} format=${rate} topMin=${1000} summary=${summary} />`;
}

export function DelayChart({ samples: all }) {
  const samples = lastHour(all);
  const times = samples.map((sample) => sample.rtt_ms).filter((time) => time !== null);
  const summary = times.length > 0 ? `${delay(Math.min(...times))} to ${delay(Math.max(...times))}` : "Not measured";
  return html`<${Chart} samples=${samples} lines=${DELAY} format=${delay} topMin=${1} summary=${summary} />`;
}

// The caption shows the values under the pointer, or else the latest ones.
function Chart({ samples, lines, format, topMin, summary }) {
  const element = useRef();
  const plot = useRef();
  const width = useWidth(element);
  const [pointed, setPointed] = useState(null);
  const data = columns(samples, lines);
  useLayoutEffect(() => {
    plot.current = new uPlot(options(lines, format, topMin, setPointed), data, element.current);
    return () => plot.current.destroy();
  }, []);
  useLayoutEffect(() => plot.current.setSize({ width, height: HEIGHT_PX }), [width]);
  useLayoutEffect(() => plot.current.setData(data), [samples]);
  const legend = ({ label, colour }, index) => {
    const value = data[index + 1].at(pointed ?? -1) ?? null;
    return html`<span><i style=${{ color: colour }} />${label} <b>${value === null ? "–" : format(value)}</b></span>`;
  };
  return html`
    <figure class="chart">
      <figcaption class="legend">${lines.map(legend)}<span>${summary}</span></figcaption>
      <div ref=${element} aria-hidden="true" />
    </figure>`;
}

function lastHour(samples) {
  const start = samples.at(-1)?.end_unix - HOUR_S;
  return samples.filter((sample) => sample.end_unix > start && sample.duration_s >= DURATION_MIN_S);
}

// The times, and the values of each line. After a gap, a line resumes at the beginning of its next sample.
function columns(samples, lines) {
  const points = samples.flatMap((sample, index) => {
    const start = sample.end_unix - sample.duration_s;
    const end = { time: sample.end_unix, sample };
    const isContinuous = index > 0 && start - samples[index - 1].end_unix < GAP_MIN_S;
    return isContinuous ? [end] : [{ time: start - 1 }, { time: start, sample }, end];
  });
  const values = (line) => points.map(({ sample }) => (sample ? line.value(sample) : null));
  return [points.map(({ time }) => time), ...lines.map(values)];
}

function options(lines, format, topMin, setPointed) {
  const axis = (label) => ({
    stroke: COLOURS.text,
    font: `12px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
    values: (_, ticks) => ticks.map(label),
  });
  const series = ({ colour }) => ({
    stroke: colour,
    fill: `${colour}22`,
    width: 2,
    paths: uPlot.paths.spline(),
    points: { show: false },
  });
  return {
    width: 0,
    height: HEIGHT_PX,
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    hooks: { setCursor: [(plot) => setPointed(plot.cursor.idx)] },
    scales: {
      x: { range: (_, min, max) => (max === null ? [null, null] : [Math.min(min, max - SPAN_MIN_S), max]) },
      y: { range: (_, min, max) => [0, Math.max(topMin, 1.1 * max)] },
    },
    axes: [
      {
        ...axis((unix) => TIME.format(unix * 1000)),
        grid: { show: false },
        size: 24,
        space: 80,
        incrs: [60, 120, 300, 600, 1800, 3600],
      },
      { ...axis(format), grid: { stroke: COLOURS.grid, width: 1 }, size: 76 },
    ],
    series: [{}, ...lines.map(series)],
  };
}
