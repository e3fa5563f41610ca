// The overview, and which details are open beside it.

import { $, bar, done, h, list, say } from "./dom.js";
import { Lanes, colour, draw, hover } from "./strip.js";
import { bytes, clock, count, load, node as nameOf, number, paused, percent, rate, short, span, waitsFor } from "./words.js";
import { jobPanel } from "./job.js";
import { taskPanel } from "./task.js";
import { nodePanel } from "./node.js";

// More machines than this are small tiles, so that all are on one screen.
const MANY = 12;
// Failures of jobs that are over stay on top for this long.
const NEWS = 24 * 3600_000;
// A node that lives says something at least every 5 s.
const SILENCE = 15_000;
// Time between two pictures for a hidden tab.
const GLANCE = 10_000;
// `node-2` comes before `node-10`.
const names = new Intl.Collator(undefined, { numeric: true });
const lanes = new Lanes();
let state = null, panel = null, opener = null;

const jobName = (id) => state.jobs.find((j) => j.job === id)?.name ?? short(id);

// A machine that was shut down is not missing.
const missing = (n) => !n.alive && !n.draining;

// Says what a machine is short of, if it is.
function lacks(n) {
  const l = n.alive && n.load;
  if (l && n.disk !== "enough") return { what: n.disk === "full" ? "disk full" : "disk nearly full", left: `${bytes(l.disk_free)} of ${bytes(l.disk)} are free`, why: "`filch prune` there deletes finished jobs" };
  if (l?.memory && l.memory_used > l.memory * 0.95) return { what: "memory nearly full", left: `${bytes(l.memory - l.memory_used)} of ${bytes(l.memory)} are free`, why: "" };
  return null;
}

// Lists begin short, so that everything is on one screen. A button shows the rest.
const whole = new Set();
function begin(items, most, list) {
  const button = $(`${list}-more`), rest = items.length - most;
  button.hidden = rest < 2 || whole.has(list);
  say(button, `${number(rest)} more`);
  return button.hidden ? items : items.slice(0, most);
}
for (const list of ["alerts", "jobs"]) {
  $(`${list}-more`).addEventListener("click", () => (whole.add(list), show({ ...state, lanes: [] })));
}

function headline(s) {
  const active = s.jobs.filter((j) => j.state === "active"), { running, waiting } = s.active;
  const here = s.nodes.filter((n) => n.alive);
  const slots = here.reduce((sum, n) => sum + n.slots, 0);
  const busy = here.reduce((sum, n) => sum + lanes.running(n.id).length, 0);
  const left = active.map((j) => j.left_ms);
  // Nothing is known of active jobs that are not listed.
  const whole = active.length === running + waiting;
  const all = active.length && whole && left.every((l) => l != null) ? Math.max(...left) : null;
  const held = `${number(waiting)}${s.active.more ? "+" : ""}`;
  if (!active.length) say($("headline"), s.jobs.length ? "Nothing is running" : "Ready for work");
  else say($("headline"), `${running ? `${count(running, "job")} running${waiting ? `, ${held} waiting` : ""}` : `${held} ${waiting === 1 ? "job" : "jobs"} waiting`}${all == null ? "" : `, done in about ${span(all)}`}`);
  const gone = s.nodes.filter(missing).length;
  const idle = active.length ? here.filter((n) => !n.draining && !paused(n) && !lanes.running(n.id).length).length : 0;
  const work = `${number(busy)} of ${count(slots, "slot")} busy on ${count(here.length, "machine")}`;
  say($("subline"), work + (idle ? `, ${idle} idle` : "") + (gone ? `, ${gone} missing` : "") + (all != null && all > 90_000 ? `. All done at ${clock(s.at_ms + all)}.` : "."));
  document.title = active.length ? `${percent(active.reduce((n, j) => n + done(j.counts), 0), active.reduce((n, j) => n + j.counts.total, 0))} · filch` : "filch";
}

// Says what needs a person: first machines that are missing or ill, then jobs that do not get on, then failures that nobody
// has run again.
function alerts(s) {
  const out = [];
  const gone = s.nodes.filter(missing);
  if (gone.length > 2) out.push({ key: "gone", warn: true, title: `${gone.length} machines are missing`, why: gone.map((n) => n.name).join(", "), note: "", to: `#node/${gone[0].id}`, go: "Details" });
  else for (const n of gone) {
    const since = n.lost_ms ? ` since ${clock(n.lost_ms)}` : "";
    out.push({ key: n.id, warn: true, title: `${n.name} is missing${since}`, why: "", note: "Its tasks run on other machines.", to: `#node/${n.id}`, go: "Details" });
  }
  for (const n of s.nodes) {
    const lack = lacks(n);
    if (lack) out.push({ key: `${n.id}.lack`, warn: true, title: `${n.name}: ${lack.what}`, note: lack.left, why: lack.why, to: `#node/${n.id}`, go: "Details" });
  }
  for (const n of s.nodes) {
    for (const u of n.excluded ?? []) out.push({ key: `${n.id}.${u.job}`, warn: true, title: `${n.name} gets no tasks of ${jobName(u.job)} for now`, note: "all of them failed there", why: u.why, to: `#node/${n.id}`, go: "Details" });
  }
  for (const j of s.jobs) {
    if (j.unwritten && (j.state === "active" || s.at_ms - j.created_ms <= NEWS)) out.push({ key: `${j.job}.w`, title: `Files of ${j.name} are not written`, note: `into ${j.unwritten.dir}`, why: j.unwritten.problems?.[0] ?? "", to: `#job/${j.job}`, go: "Details" });
    if (j.fault) out.push({ key: `${j.job}.t`, warn: true, title: `${j.name} does not get on`, note: `on ${nameOf(j.fault.node)}`, why: j.fault.why, to: `#job/${j.job}`, go: "Details" });
  }
  for (const j of s.jobs) {
    const [f] = j.failures ?? [];
    if (!f || j.retried || (j.state !== "active" && s.at_ms - j.created_ms > NEWS)) continue;
    // The largest group stands for all; the others are in the details.
    const part = j.failures.length > 1 ? `${number(f.tasks)} of them: ` : "";
    const on = f.nodes.length === 1 && f.tasks > 1 ? `, all on ${nameOf(f.nodes[0])}` : "";
    out.push({ key: `${j.job}.f`, title: `${count(j.counts.failed, "task")} of ${j.name} failed`, note: `${part}${f.why}${on}`, why: f.text === f.why ? "" : f.text, to: `#job/${j.job}/${f.task}`, go: "Output" });
  }
  $("attention").hidden = !out.length;
  list($("alerts"), begin(out, 5, "alerts"), (a) => a.key, () => {
    const go = h("a", { className: "go" });
    return h("li", { className: "alert" }, h("span", { className: "sign", "aria-hidden": "true" }, "!"), h("span", { className: "text" }, h("b", {}), " ", h("span", { className: "note" })), h("span", { className: "why" }), go);
  }, (el, a) => {
    el.classList.toggle("warn", !!a.warn);
    say(el.querySelector("b"), a.title);
    say(el.querySelector(".note"), a.note);
    say(el.querySelector(".why"), a.why);
    el.querySelector(".why").title = a.why;
    const go = el.querySelector(".go");
    go.href = a.to;
    say(go, a.go);
    go.setAttribute("aria-label", `${a.go}: ${a.title}`);
  });
}

function jobs(s) {
  $("no-jobs").hidden = s.jobs.length > 0;
  $("more-jobs").hidden = !s.more;
  say($("more-jobs"), "More jobs: filch ls");
  // What runs comes first, then what waits and the last few that ended.
  const active = s.jobs.filter((j) => j.state === "active").length;
  list($("jobs"), begin(s.jobs, Math.min(12, Math.max(5, active + 2)), "jobs"), (j) => j.job, (j) => {
    const progress = bar();
    const a = h("a", { className: "job", href: `#job/${j.job}` },
      h("span", { className: "title" }, h("span", { className: "dot" }), h("span", { className: "name" }), h("span", { className: "id" }, short(j.job))),
      progress, h("span", { className: "said" }, h("span", { className: "more" }), h("span", { className: "left" })));
    const li = h("li", {}, a);
    li.progress = progress;
    return li;
  }, (li, j) => {
    const c = j.counts, over = j.state !== "active", a = li.firstChild;
    li.classList.toggle("here", location.hash.startsWith(`#job/${j.job}`));
    a.classList.toggle("over", over);
    a.style.setProperty("--job", colour(j.job));
    say(li.querySelector(".name"), j.name);
    li.progress.update(c, j.name);
    const failed = c.failed ? `, ${number(c.failed)} failed` : "";
    say(li.querySelector(".more"), `${over ? count(c.total, "task") : `${number(done(c))} of ${number(c.total)}`}${failed}${!over && j.rate ? `, ${rate(j.rate)}` : ""}`);
    const [wait] = over ? [] : (j.waits ?? []);
    if (wait) say(li.querySelector(".more"), `${number(done(c))} of ${number(c.total)}, waits ${waitsFor(wait.for)}`);
    const left = li.querySelector(".left");
    left.className = `left state ${j.state}`;
    say(left, over ? j.state : j.left_ms != null ? `${span(j.left_ms)} left` : c.running ? "running" : wait ? "" : "waiting");
  });
}

function nodes(s, now) {
  const many = s.nodes.length > MANY;
  const rank = (n) => (missing(n) ? 0 : n.excluded || lacks(n) ? 1 : n.alive ? 2 : 3);
  const sorted = many ? [...s.nodes].sort((a, b) => rank(a) - rank(b) || names.compare(a.name, b.name)) : s.nodes;
  const work = s.jobs.some((j) => j.state === "active");
  $("nodes").classList.toggle("many", many);
  list($("nodes"), sorted, (n) => n.id, (n) => {
    const canvas = h("canvas", { role: "img" });
    hover(canvas, jobName, (to) => (location.hash = to));
    const li = h("li", { className: "node" }, h("a", { href: `#node/${n.id}` }, h("span", { className: "about" }, h("span", { className: "name" }), h("span", { className: "what" }), h("span", { className: "load" })), canvas));
    li.canvas = canvas;
    seen.observe(li);
    return li;
  }, (li, n) => {
    const lack = lacks(n)?.what, runs = lanes.running(n.id).length;
    li.classList.toggle("gone", missing(n));
    li.classList.toggle("idle", work && n.alive && !n.draining && !paused(n) && !runs);
    li.classList.toggle("ill", !!(lack || n.excluded));
    li.classList.toggle("here", location.hash === `#node/${n.id}`);
    say(li.querySelector(".name"), n.name);
    const busy = missing(n) ? "missing" : !n.alive ? "shut down" : n.draining ? "shutting down" : runs ? `${runs} of ${n.slots} busy` : paused(n) ?? "idle";
    say(li.querySelector(".what"), many ? (busy.endsWith("busy") ? `${runs}/${n.slots}` : busy) : busy + (n.alive && n.queued ? `, ${number(n.queued)} queued` : ""));
    say(li.querySelector(".load"), n.alive && n.load ? load(n) : "");
    li.canvas.setAttribute("aria-label", `Slots of ${n.name}: ${busy}`);
    li.title = many ? [n.name, busy, lack].filter(Boolean).join(", ") : "";
    li.node = n;
    if (li.visible !== false) draw(li.canvas, lanes.of(n.id), n.slots, now, many);
  });
}

// Machines outside the window are not drawn.
const seen = new IntersectionObserver((all) => {
  for (const { target, isIntersecting } of all) {
    target.visible = isIntersecting;
    if (isIntersecting && target.node && state) draw(target.canvas, lanes.of(target.node.id), target.node.slots, state.at_ms, $("nodes").classList.contains("many"));
  }
}, { rootMargin: "200px" });

function show(s) {
  state = s;
  lanes.add(s.lanes, s.at_ms);
  headline(s);
  alerts(s);
  jobs(s);
  nodes(s, s.at_ms);
  panel?.update?.(s);
}

// Opens what the address names: #job/ID, #job/ID/TASK or #node/ID.
function route() {
  const [kind, id, task] = location.hash.slice(1).split("/");
  // Who closes the details is back where they were opened.
  if (!panel) opener = document.activeElement;
  const shut = panel && !kind;
  panel?.close?.();
  panel = null;
  const place = $("panel"), close = () => (location.hash = "");
  const make = { job: task == null ? jobPanel : taskPanel, node: nodePanel }[kind];
  place.hidden = !make;
  place.replaceChildren();
  if (make) {
    panel = make(place, { id, task: Number(task), close, lanes, jobName, state: () => state });
    place.scrollTop = 0;
    place.focus({ preventScroll: true });
  }
  if (state) show({ ...state, lanes: [] });
  if (shut) (opener?.isConnected ? opener : $("main")).focus();
}

function link(on, text) {
  $("link").className = `link ${on ? "on" : "off"}`;
  say($("link"), text);
}

// All tabs of a browser share six connections to an address, so a hidden one keeps none: it asks for one picture now and then,
// for its title.
let source = null, next = 0;
function listen() {
  source?.close();
  source = new EventSource("live");
  wait(SILENCE);
  source.onmessage = (event) => {
    const s = JSON.parse(event.data);
    wait(SILENCE);
    link(true, `live from ${nameOf(s.node)}`);
    show(s);
    if (document.hidden) rest();
  };
  source.onerror = () => {
    if (source.readyState !== EventSource.CLOSED) return silent();
    clearTimeout(next);
    link(false, "closed: run `filch web` again");
  };
}
const silent = () => link(false, "no answer from the node; if it was restarted, run `filch web` again");
function wait(ms) {
  clearTimeout(next);
  next = setTimeout(() => (document.hidden || silent(), listen()), ms);
}
function rest() {
  source.close();
  wait(GLANCE);
}
document.addEventListener("visibilitychange", () => {
  if (document.hidden) rest();
  else listen();
  panel?.look?.();
});

addEventListener("hashchange", route);
addEventListener("keydown", (event) => {
  if (event.key === "Escape" && location.hash.length > 1) location.hash = "";
});
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => state && show({ ...state, lanes: [] }));
addEventListener("resize", () => state && nodes(state, state.at_ms));
route();
listen();
