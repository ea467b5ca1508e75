// Uploads files and folders into the listed directory, and shows the actions for a selection.

const PARALLEL = 3;
const FAILURES_SHOWN = 20;
const RETRY_MS = 1000;

const find = (selector) => document.querySelector(selector);
const panel = find("#uploads");

// Selection

function showSelection() {
  const count = document.querySelectorAll("#listing [name=name]:checked").length;
  const bar = find(".selection");
  // A user who may only add files cannot select any.
  if (!bar) return;
  bar.hidden = count === 0;
  bar.firstElementChild.textContent = `${count} selected`;
  bar.querySelector("[data-single]").disabled = count > 1;
}

document.addEventListener("change", ({ target }) => {
  if (target.id === "all") {
    for (const box of document.querySelectorAll("#listing [name=name]")) box.checked = target.checked;
  }
  showSelection();
});
showSelection();
document.addEventListener("keydown", ({ key, target }) => {
  if (key === "Delete" && target.type === "checkbox" && find(".selection:not([hidden])")) find(".selection .danger").click();
});

// Uploads

// One run lasts from the first dropped file until no more are waiting. Folders have no `file`.
let run = null;
let question = Promise.resolve();

function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return `${+(bytes / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function report(text) {
  panel.querySelector("[role=status]").textContent = text;
}

function showProgress() {
  const sent = run.finishedBytes + [...run.requests.values()].reduce((sum, bytes) => sum + bytes, 0);
  Object.assign(panel.querySelector("progress"), { max: run.bytes || 1, value: sent });
  const queued = run.waiting.length > 0 ? `; ${run.waiting.length} waiting` : "";
  const note = run.delayed > 0 ? "; waiting for your other large transfers to finish" : queued;
  report(`Uploading: ${run.stored} of ${run.files} files, ${size(sent)} of ${size(run.bytes)}${note}`);
}

// Asks about one existing file at a time.
function mayReplace(path) {
  const dialog = find("#conflict");
  const ask = (resolve) => {
    if (run.choice || run.isCancelled) return resolve(run.choice === "replace");
    dialog.querySelector("bdi").textContent = path;
    dialog.returnValue = "skip";
    dialog.onclose = () => {
      if (dialog.querySelector("input").checked) run.choice = dialog.returnValue;
      dialog.querySelector("form").reset();
      resolve(dialog.returnValue === "replace");
    };
    dialog.showModal();
  };
  return (question = question.then(() => new Promise(ask)));
}

function refusal(status, type, text) {
  const fallback = status === 403 ? "you are signed out" : "the connection broke";
  return new Error(type?.startsWith("text/plain") ? text : fallback);
}

// `fetch` reports no progress of an upload.
function put(url, file) {
  const request = new XMLHttpRequest();
  run.requests.set(request, 0);
  return new Promise((resolve, reject) => {
    request.upload.onprogress = ({ loaded }) => showProgress(run.requests.set(request, loaded));
    request.onloadend = () => {
      run.requests.delete(request);
      if (request.status === 204) return resolve();
      reject(refusal(request.status, request.getResponseHeader("content-type"), request.responseText));
    };
    request.open("PUT", url);
    request.send(file ?? "");
  });
}

function urlOf(path) {
  const url = new URL(panel.dataset.url, location);
  url.searchParams.set("path", path);
  return url;
}

const parentOf = (path) => path.replace(/[^/]*\/?$/, "");

// Makes a folder after its parent, and only once in a run, so that a moved one does not come back.
async function makeFolder(path) {
  if (!path) return;
  if (!run.folders.has(path)) run.folders.set(path, makeFolder(parentOf(path)).then(() => run.isCancelled || put(urlOf(path))));
  await run.folders.get(path);
}

async function upload({ path, file }) {
  await makeFolder(file ? parentOf(path) : path);
  if (!file) return;

  const url = urlOf(path);
  url.searchParams.set("modified", file.lastModified);
  url.searchParams.set("size", file.size);
  let check = await fetch(url);
  if (check.status === 409) {
    if ("forbidden" in find("#conflict").dataset) throw new Error("this name is taken, and you may only add files");
    if (!(await mayReplace(path))) return void run.skipped++;
    url.searchParams.set("replace", "1");
    check = await fetch(url);
  }
  for (; check.status === 202 && !run.isCancelled; check = await fetch(url)) {
    showProgress(run.delayed++);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    run.delayed--;
  }
  if (!check.ok) throw refusal(check.status, check.headers.get("content-type"), await check.text());
  if (run.isCancelled) return;
  await put(url, file);
  run.stored++;
}

function fail(path, { message }) {
  if (run.isCancelled || ++run.failed > FAILURES_SHOWN) return;
  panel.querySelector("ul").append(Object.assign(document.createElement("li"), { textContent: `${path}: ${message}` }));
}

async function work() {
  run.workers++;
  for (let item; (item = run.waiting.shift()); showProgress()) {
    await upload(item).catch((error) => fail(item.path, error));
    run.finishedBytes += item.file?.size ?? 0;
  }
  leave();
}

// Ends the run once no worker and no folder walk is left.
async function leave() {
  if (--run.workers > 0) return;
  const { stored, files, skipped, failed, isCancelled } = run;
  run = null;
  panel.classList.remove("running");

  const notes = [skipped && `${skipped} skipped`, failed && `${failed} failed`, isCancelled && "cancelled"];
  const page = await fetch(location).then((response) => response.text(), () => "");
  const listing = new DOMParser().parseFromString(page, "text/html").querySelector("#listing");
  if (listing) find("#listing").replaceWith(listing);
  if (!run) report([`Uploaded ${stored} of ${files} ${files === 1 ? "file" : "files"}`, ...notes.filter(Boolean)].join("; "));
}

async function start(items) {
  if (!run) panel.querySelector("ul").replaceChildren();
  run ??= { waiting: [], requests: new Map(), folders: new Map(), workers: 0, delayed: 0, files: 0, bytes: 0, finishedBytes: 0, stored: 0, skipped: 0, failed: 0 };
  panel.hidden = false;
  panel.classList.add("running");

  run.workers++;
  for await (const item of items) {
    if (run.isCancelled) break;
    run.waiting.push(item);
    run.files += item.file ? 1 : 0;
    run.bytes += item.file?.size ?? 0;
    if (run.workers <= PARALLEL) work();
  }
  leave();
}

// Yields the files and folders below dropped entries.
async function* walk(entries) {
  for (const entry of entries) {
    const path = entry.fullPath.slice(1);
    try {
      if (entry.isFile) {
        yield { path, file: await new Promise((resolve, reject) => entry.file(resolve, reject)) };
        continue;
      }

      yield { path: `${path}/` };
      const reader = entry.createReader();
      const next = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      for (let batch; (batch = await next()).length; ) yield* walk(batch);
    } catch (error) {
      fail(path, error);
    }
  }
}

for (const button of document.querySelectorAll("[data-choose]")) {
  const input = document.getElementById(button.dataset.choose);
  button.onclick = () => input.click();
  input.onchange = () => {
    if (input.files.length) start([...input.files].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
    input.value = "";
  };
}

panel.querySelector("button").onclick = () => {
  if (!run) return;
  Object.assign(run, { isCancelled: true, waiting: [] });
  for (const request of run.requests.keys()) request.abort();
};

document.addEventListener("dragover", (event) => {
  if (!event.dataTransfer.types.includes("Files")) return;
  event.preventDefault();
  document.body.classList.add("dropping");
});
document.addEventListener("dragleave", () => document.body.classList.remove("dropping"));
document.addEventListener("drop", (event) => {
  document.body.classList.remove("dropping");
  const entries = [...event.dataTransfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  if (!entries.length) return;
  event.preventDefault();
  start(walk(entries));
});
addEventListener("beforeunload", (event) => run && event.preventDefault());
panel.dataset.ready = "";
