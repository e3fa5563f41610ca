// Numbers and times for people.

const whole = new Intl.NumberFormat();
export const number = (n) => whole.format(n);
export const count = (n, one, many = one + "s") => `${number(n)} ${n === 1 ? one : many}`;

// Why a machine takes no tasks, if it does not.
export const paused = (n) => ({ asked: "paused", in_use: "in use", battery: "on battery" })[n.load?.pause];

export function span(ms) {
  const s = Math.round(ms / 1000);
  if (ms < 950) return `${Math.max(1, Math.round(ms))} ms`;
  if (s < 100) return `${ms < 9500 ? (ms / 1000).toFixed(1) : s} s`;
  const m = Math.round(s / 60);
  if (m < 100) return `${m} min`;
  if (m < 48 * 60) return `${Math.floor(m / 60)} h ${m % 60} min`;
  return `${Math.round(m / 1440)} days`;
}

export function clock(ms) {
  const at = new Date(ms), now = new Date();
  const time = at.toLocaleTimeString([], { hour: "2-digit", minute: "2-digit" });
  if (at.toDateString() === now.toDateString()) return time;
  return `${at.toLocaleDateString([], { weekday: "short", day: "numeric", month: "short" })}, ${time}`;
}

export function bytes(n) {
  if (n < 1024) return `${n} B`;
  const unit = Math.min(5, Math.floor(Math.log2(n) / 10));
  const value = n / 1024 ** unit;
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ${"KMGTP"[unit - 1]}iB`;
}

export const rate = (r) => (r >= 10 ? number(Math.round(r)) + "/s" : r >= 0.1 ? r.toFixed(1) + "/s" : number(Math.round(r * 3600)) + "/h");
export const percent = (part, all) => (all ? Math.floor((100 * part) / all) : 0) + " %";
export const short = (id) => id.slice(0, 10);
export const node = (n) => (n ? n.name || short(n.id) : "–");

// An amount of something that tasks need.
function resource(name, n) {
  switch (name) {
    case "cpus": return count(n, "processor");
    case "memory": return `${bytes(n)} of memory`;
    case "gpu_percent": return n <= 100 ? "a GPU" : `${n / 100} GPUs`;
    default: return `${number(n)} of ${name}`;
  }
}

// Says what tasks wait for, like `filch explain`.
export function waitsFor(reason) {
  const [kind, r] = typeof reason === "string" ? [reason, {}] : Object.entries(reason)[0];
  switch (kind) {
    case "disk": return "for room on a disk";
    case "input": return "for an input that no node has";
    case "slot": return `for a free slot${r.ahead ? ` (${count(r.ahead, "job")} ahead)` : ""}`;
    case "delay": return `for their turn, one every ${span(r.ms)}`;
    case "other_node": return "for a free slot of another machine";
    case "step": return `for “${r.name}” (${percent(r.done, r.total)} done)`;
    case "job": return `for job ${short(r.job)} to succeed`;
    case "limit": return `for others to end, as at most ${number(r.at_once)} run at once`;
    case "room": return "for room on a machine, as each needs much";
    case "node": return `for a machine that can run them${r.why.short ? `: a task needs ${resource(r.why.short.resource, r.why.short.needs)}` : r.why.labels ? ` (${r.why.labels})` : ", as all that could are paused or in use"}`;
    case "offer": return r.capability.includes(":") ? `for a machine with the function ${r.capability.split(":")[1]}` : "for a machine that runs commands";
    default: return "for a machine to hand them out, which takes some seconds";
  }
}

// The load of a machine in a few words.
export function load({ load: l }) {
  const parts = [`CPU ${Math.round(l.cpu / 10)} %`];
  if (l.memory) parts.push(`memory ${percent(l.memory_used, l.memory)}`);
  if (l.disk) parts.push(`disk ${percent(l.disk - l.disk_free, l.disk)}`);
  // A line ends only between them.
  return parts.map((part) => part.replaceAll(" ", "\u00a0")).join(", ");
}
