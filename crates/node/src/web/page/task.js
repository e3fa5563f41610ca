// One task: its attempts, why they ended, and its output while it is written.

import { ask, get } from "./api.js";
import { h, list, say } from "./dom.js";
import { header } from "./job.js";
import { bytes, node as nameOf, short, span } from "./words.js";

// Number of characters of the output that are shown, from its end.
const KEPT = 200_000;
// Shortest time between two updates of the shown output.
const PACE = 100;

// Says what the columns have no room for.
function more({ waited_ms: waited, used }) {
  const moved = used?.read ? [`${bytes(used.read)} read`, `${bytes(used.written)} written`] : [];
  return [waited == null ? null : `began ${span(waited)} after the submit`, ...moved].filter(Boolean).join(", ");
}

export function taskPanel(place, { id, task, close, jobName, state }) {
  const title = h("h2", {}, `Task ${task}`), back = h("a", { className: "back", href: `#job/${id}` }, "");
  const what = h("p", { className: "answer" });
  const attempts = h("tbody");
  const out = h("pre", { className: "out", tabIndex: 0 }), note = h("span", { className: "answer", role: "status" });
  const tab = (name, label) => h("button", { type: "button", "aria-pressed": "false", onclick: () => follow(name) }, label);
  const tabs = { stdout: tab("stdout", "Output"), stderr: tab("stderr", "Errors") };
  out.setAttribute("aria-label", "Output of the task");
  place.append(header(title, close, back), what,
    h("section", {}, h("table", {}, h("thead", {}, h("tr", {}, h("th", {}, "Attempt"), h("th", {}, "Machine"), h("th", {}, "Ended"), h("th", { className: "num" }, "Took"), h("th", { className: "num" }, "CPU"), h("th", { className: "num" }, "Memory"))), attempts)),
    h("section", {}, h("div", { className: "tabs" }, tabs.stdout, tabs.stderr, note), out));

  let reading = null, seen = null, which = null, retry = 0, later = false;
  // Reads one stream from its beginning, on until the task ends. A hidden tab does so when somebody looks at it.
  async function follow(name) {
    reading?.abort();
    reading = null;
    clearTimeout(retry);
    which = name;
    for (const [n, button] of Object.entries(tabs)) button.setAttribute("aria-pressed", String(n === name));
    later = document.hidden;
    if (later) return;
    // The stream breaks when the task begins anew, and it may have ended before that is noticed here.
    const mine = (reading = new AbortController()), wasOpen = seen?.state === "waiting" || seen?.state === "running";
    say(out, "");
    say(note, "");
    try {
      const answer = await ask(`v1/jobs/${id}/logs/${task}?stream=${name}&follow=true`, { signal: mine.signal });
      const bytes = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = "", cut = false, due = 0, pause = PACE;
      const print = () => {
        due = 0;
        if (mine.signal.aborted) return;
        const begun = performance.now();
        const end = out.scrollTop + out.clientHeight >= out.scrollHeight - 8;
        say(out, text.slice(-KEPT));
        if (end) out.scrollTop = out.scrollHeight;
        if (cut || text.length > KEPT) say(note, `only the end; all of it: filch logs ${name === "stderr" ? "--stderr " : ""}${short(id)} ${task}`);
        // To lay out so much text can take longer than to read it.
        pause = PACE + 5 * (performance.now() - begun);
      };
      for (let next = await bytes.read(); !next.done; next = await bytes.read()) {
        text += next.value;
        if (text.length > 2 * KEPT) [text, cut] = [text.slice(-KEPT), true];
        due ||= setTimeout(print, pause);
      }
      clearTimeout(due);
      print();
      if (!text) say(note, "nothing was written here");
    } catch (error) {
      if (mine.signal.aborted) return;
      say(note, error.message);
      if (wasOpen) retry = setTimeout(() => follow(which), 1000);
    }
    if (reading === mine) reading = null;
  }

  let asking = false;
  const ran = [];
  async function update() {
    if (asking || (seen && seen.state !== "waiting" && seen.state !== "running")) return;
    asking = true;
    try {
      const before = seen;
      seen = await get(`v1/jobs/${id}/tasks/${task}`);
      say(what, seen.values.length ? `${seen.state}, for ${seen.values.join(" ")}` : seen.state);
      // Nobody records the machine of a lost attempt, but it was here while the attempt ran.
      const now = seen.attempts.at(-1)?.node?.id;
      seen.attempts.forEach((a, i) => {
        if (a.node) ran[i] = a.node;
        else if (ran[i]?.id !== now) a.node = ran[i];
      });
      const key = (a) => a.attempt ?? "now";
      const rows = seen.attempts.flatMap((a) => [a, { attempt: `${key(a)}.more`, more: more(a) }]).filter((a) => a.more !== "");
      list(attempts, rows, key, (a) => a.more ? h("tr", { className: "more" }, h("td"), h("td", { colSpan: 5 })) : h("tr", {}, h("td"), h("td"), h("td"), h("td", { className: "num" }), h("td", { className: "num" }), h("td", { className: "num" })), (row, a) => {
        if (a.more) return say(row.lastChild, a.more);
        const [n, on, ended, took, cpu, memory] = row.children;
        say(n, String(seen.attempts.indexOf(a) + 1));
        say(on, nameOf(a.node));
        say(ended, a.ended);
        ended.className = a.state === "failed" ? "bad-text" : "";
        say(took, a.wall_us == null ? "" : span(a.wall_us / 1000));
        say(cpu, a.used?.cpu_us ? span(a.used.cpu_us / 1000) : "");
        say(memory, a.used?.memory ? bytes(a.used.memory) : "");
      });
      if (!before) follow(seen.state === "failed" ? "stderr" : "stdout");
    } catch (error) {
      say(what, error.message);
    }
    asking = false;
  }
  update();
  const s = state();
  say(back, `‹ ${s ? jobName(id) : "Job"}`);
  return {
    update: () => (say(back, `‹ ${jobName(id)}`), update()),
    look: () => (reading || later) && follow(which),
    close: () => (reading?.abort(), clearTimeout(retry)),
  };
}
