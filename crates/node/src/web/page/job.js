// Details of one job: progress, failures with their output, what runs now, and the buttons.

import { get, post } from "./api.js";
import { bar, done, h, list, say } from "./dom.js";
import { colour } from "./strip.js";
import { bytes, clock, count, node as nameOf, number, rate, short, span, waitsFor } from "./words.js";

const SHOWN = 12;
// What the node has said of a job that runs tasks of another one again, until that job is shown.
let repeated = null;

export function header(title, close, above) {
  return h("header", {}, h("div", { className: "grow" }, above, title), h("button", { className: "close", type: "button", onclick: close, "aria-label": "Close details" }, "×"));
}

// Adds names and values to a list of facts.
export function facts(el, rows) {
  list(el, rows.filter(([, value]) => value != null && value !== "").flatMap(([name, value]) => [["dt", name], ["dd", value, name]]), ([tag, a, b]) => tag + (b ?? a), ([tag]) => h(tag), (item, [, text]) => say(item, text));
}

// Returns the program of the first step, as it was given.
function command(spec) {
  const program = spec?.steps[0]?.program;
  const line = program?.shell?.line ?? (program?.command ?? program?.worker)?.argv.join(" ");
  return line?.replaceAll("{{", "{") ?? (program && JSON.stringify(program));
}

export function jobPanel(place, { id, close, lanes, state }) {
  const title = h("h2", {}, short(id)), progress = bar(), numbers = h("dl", { className: "facts" }), about = h("dl", { className: "facts" });
  const failures = h("div", { className: "failures" }), running = h("table");
  const answer = h("span", { className: "answer", role: "status" });
  const cancel = h("button", { type: "button", className: "danger", hidden: true }, "Cancel job");
  const retry = h("button", { type: "button", hidden: true }, "Retry failed tasks");
  const failed = h("section", { hidden: true }, h("h3", {}, "Why tasks failed"), failures);
  const now = h("section", { hidden: true }, h("h3", {}, "Running now"), running);
  const which = h("input", { type: "number", min: 0, required: true, "aria-label": "Number of a task, from 0" });
  const open = (event) => (event.preventDefault(), (location.hash = `#job/${id}/${which.valueAsNumber}`));
  const any = h("section", {}, h("h3", {}, "Look at a task"), h("form", { className: "actions", onsubmit: open }, which, h("button", {}, "Open")));
  place.append(header(title, close), h("section", {}, progress), numbers, h("div", { className: "actions" }, cancel, retry, answer), failed, now, any, h("section", {}, h("h3", {}, "About this job"), about));

  const act = (button, path, then) => async () => {
    button.disabled = true;
    say(answer, "");
    const slow = setTimeout(() => say(answer, "no answer yet; if many windows show this page, close some"), 5000);
    try {
      then(await post(path));
    } catch (error) {
      say(answer, error.message);
    }
    clearTimeout(slow);
    button.disabled = false;
  };
  // The second click within a few seconds cancels: there is no way back.
  let armed = 0;
  const revoke = act(cancel, `v1/jobs/${id}/cancel`, (a) => say(answer, `The job is ${a.state}.`));
  cancel.addEventListener("click", () => {
    if (armed) return clearTimeout(armed), (armed = 0), say(cancel, "Cancel job"), revoke();
    say(cancel, "Click again to cancel");
    armed = setTimeout(() => ((armed = 0), say(cancel, "Cancel job")), 4000);
  });
  retry.addEventListener("click", act(retry, `v1/jobs/${id}/retry`, (a) => ((repeated = a.submitted), (location.hash = `#job/${repeated.job}`))));
  if (repeated?.job === id) say(answer, `This job: ${repeated.notes.join("; ")}`);
  repeated = null;

  let told = -1;
  const explain = async (n) => {
    if (n === told) return;
    told = n;
    const all = n ? await get(`v1/jobs/${id}/failures`).catch(() => ({ groups: [] })) : { groups: [] };
    failed.hidden = !all.groups.length;
    list(failures, all.groups, (g) => g.why + g.text, (g) => h("div", { className: "failure" }, h("p", {}, h("b", {}), " ", h("span", {})), h("pre", { className: "out" }), h("a", { className: "back", href: `#job/${id}/${g.task}` }, "All output of one of them")), (el, g) => {
      say(el.querySelector("b"), `${count(g.tasks, "task")}: ${g.why}`);
      say(el.querySelector("span"), g.nodes.length ? `on ${g.nodes.map(nameOf).join(", ")}` : "");
      say(el.querySelector("pre"), g.tail || g.text);
      el.querySelector("pre").hidden = !(g.tail || g.text);
    });
  };
  // What waiting tasks wait for. It changes seldom.
  let waits = [], asked = 0;
  const askWhy = async (c) => {
    if (!c.waiting) waits = [];
    if (!c.waiting || Date.now() - asked < 3000) return;
    asked = Date.now();
    waits = (await get(`v1/jobs/${id}/explain`).catch(() => null))?.waits ?? [];
  };
  let known = null, read = 0, gone = false;
  const load = () => {
    read = Date.now();
    get(`v1/jobs/${id}`).then((d) => (known = d), (error) => {
      say(answer, error.message);
      gone = ["no_such_job", "job_deleted"].includes(error.code);
      if (gone) place.replaceChildren(header(title, close), answer);
    }).then(() => update(state()));
  };
  load();

  function update(s) {
    if (gone) return;
    const listed = s?.jobs.find((j) => j.job === id), j = listed ?? known?.summary;
    // The overview does not have old jobs, nor one that was deleted in the meantime.
    if (!listed && Date.now() - read > 3000) load();
    if (!j) return;
    const c = j.counts, active = j.state === "active", files = listed ? listed.unwritten : known?.delivery;
    place.style.setProperty("--job", colour(id));
    say(title, j.name);
    progress.update(c, j.name);
    const part = (n, word) => (n ? `${number(n)} ${word}` : null);
    facts(numbers, [
      ["Progress", `${number(done(c))} of ${count(c.total, "task")}${active ? "" : `, ${j.state}`}`],
      ["Tasks", [part(c.succeeded, "succeeded"), part(c.failed, "failed"), part(c.running, "running"), part(c.waiting, "waiting"), part(c.cancelled, "cancelled")].filter(Boolean).join(", ")],
      ["Not written", files?.failed ? `${files.problems?.join("; ")}. \`filch wait ${short(id)}\` says what helps.` : null],
      ["Waiting", active ? waits.map((w) => `${number(w.tasks)} ${waitsFor(w.for)}`).join(", ") : null],
      ["Speed", active && j.rate ? rate(j.rate) : null],
      ["Each task", c.succeeded + c.failed && j.wall_us ? `${span(j.wall_us / 1000 / (c.succeeded + c.failed))} on average` : null],
      ["Done", active && j.left_ms != null ? `in about ${span(j.left_ms)}, at ${clock(Date.now() + j.left_ms)}` : null],
    ]);
    which.max = Math.max(0, c.total - 1);
    which.placeholder = `0 to ${which.max}`;
    cancel.hidden = !active;
    retry.hidden = active || !(c.failed + c.cancelled);
    say(retry, c.cancelled ? "Run the rest again" : "Retry failed tasks");
    explain(c.failed);
    if (active) askWhy(c);
    const runs = s ? s.nodes.flatMap((n) => lanes.running(n.id).filter((x) => x.job === id).map((x) => ({ ...x, node: n }))) : [];
    runs.sort((a, b) => a.from - b.from);
    now.hidden = !runs.length || !active;
    list(running, runs.slice(0, SHOWN), (x) => `${x.node.id}.${x.slot}`, () => h("tr", {}, h("td", {}, h("a")), h("td", {}), h("td", { className: "num" })), (row, x) => {
      const [task, on, took] = row.children;
      task.firstChild.href = `#job/${id}/${x.task}`;
      say(task.firstChild, `Task ${x.task}`);
      say(on, x.node.name);
      say(took, span(Math.max(0, s.at_ms - x.from)));
    });
    const copies = `${j.copies} of ${j.want_copies} (${j.copies > 1 ? `survives the loss of ${j.copies - 1}` : "does not survive its loss"})`;
    facts(about, [
      ["Command", command(known?.spec)],
      ["Used", j.used ? `${span(j.used.cpu_us / 1000)} of CPU, up to ${bytes(j.used.memory)} of memory` : null],
      ["Data", j.used?.read ? `${bytes(j.used.read)} read, ${bytes(j.used.written)} written` : null],
      ["Submitted", `${clock(j.created_ms)} on ${nameOf(j.owner)}`],
      ["Copies", j.want_copies ? copies : null],
      ["Files go to", known?.delivery?.dir],
      ["Id", id],
    ]);
  }
  return { update };
}
