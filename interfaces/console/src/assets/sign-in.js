// Keeps the secret of a sign-in at a provider in this tab, where no other origin can reach it.

const link = document.querySelector("#provider");
const callback = document.querySelector("#callback");

// Tell the next page that its session is this browser's own.
const noteSignIn = () => sessionStorage.setItem("signing in", "1");
sessionStorage.removeItem("signing in");

// A second click would discard the reply to a password that works once.
document.querySelector("form.fields")?.addEventListener("submit", (event) => {
  if (event.target.ariaBusy) event.preventDefault();
  event.target.ariaBusy = "true";
  noteSignIn();
});
addEventListener("pageshow", () => document.querySelector("[aria-busy]")?.removeAttribute("aria-busy"));

if (link) {
  sessionStorage.setItem("attempt", JSON.stringify({ ...link.dataset }));
  location.replace(link.href);
} else if (callback) {
  const attempt = JSON.parse(sessionStorage.getItem("attempt")) ?? {};
  sessionStorage.removeItem("attempt");
  for (const key of ["issuer", "verifier"]) callback.elements[key].value = attempt[key] ?? "";
  noteSignIn();
  callback.submit();
} else if (localStorage.getItem("home") && !document.querySelector("#refusal")) {
  // Return to the session of another tab, if it is still open.
  const start = `${localStorage.getItem("home")}start`;
  if ((await fetch(start)).ok) location.replace(start);
  else localStorage.removeItem("home");
}
