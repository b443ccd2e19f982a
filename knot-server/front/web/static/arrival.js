// Stores the entries that failover.js has brought from another server, and opens the page that was open there.

const RECEIVED_KEY = "arrival.received";
const { storage, notice } = document.querySelector("main").dataset;

function checksum(text) {
  let sum = 0;
  for (const character of text) sum = (Math.imul(sum, 31) + character.codePointAt(0)) | 0;
  return sum;
}

try {
  const { local, session } = JSON.parse(storage);
  sessionStorage.setItem("arrival.notice", notice);
  for (const [key, value] of session) sessionStorage.setItem(key, value);
  // Each window of the browser brings the same drafts. A late one must not undo what the user has done here since.
  const received = JSON.parse(localStorage.getItem(RECEIVED_KEY)) ?? {};
  const sums = Object.fromEntries(local.map(([key, value]) => [key, checksum(value)]));
  for (const [key, value] of local) if (received[key] !== sums[key]) localStorage.setItem(key, value);
  localStorage.setItem(RECEIVED_KEY, JSON.stringify(sums));
} finally {
  location.replace(document.querySelector("a").href);
}
