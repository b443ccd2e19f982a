// Opens the links in a terminal. For a program in the space, `localhost` is the space, so such a link opens its port.

import { send } from "./api.js";
import { showProblem } from "./toasts.js";

const OWN_HOST = /^(localhost|0\.0\.0\.0|127(\.\d+){3}|\[::1?\])$/;

/**
 * Returns where a link leads, for users.
 * @param {URL} url
 */
export function describeLink(url) {
  return OWN_HOST.test(url.hostname) ? `port ${portOf(url)} of the space` : url.host;
}

/** @param {URL} url */
function portOf(url) {
  return Number(url.port || (url.protocol === "https:" ? 443 : 80));
}

/**
 * Opens a link in a new window, which gets no access to this one.
 * @param {MouseEvent} _
 * @param {string} address
 */
export async function openLink(_, address) {
  try {
    const url = new URL(address);
    open(OWN_HOST.test(url.hostname) ? await portAddress(url) : address, "_blank", "noopener,noreferrer");
  } catch (error) {
    showProblem(error instanceof Error ? error.message : String(error));
  }
}

/**
 * @param {URL} url
 * @returns {Promise<string>}
 */
async function portAddress(url) {
  const number = portOf(url);
  const space = document.querySelector("#terminal")?.getAttribute("data-space");
  /** @type {{ports: {number: number, url: string | null}[], any_url: string | null}} */
  const { ports, any_url: any } = await send("GET", `/api/v1/spaces/${space}/ports`, undefined);
  const base = ports.find((port) => port.number === number && port.url)?.url ?? any?.replace("PORT", String(number));
  if (!base) throw new Error(`Port ${number} of this space has no address. Its page shows how to forward it to your computer.`);
  return base + url.pathname.slice(1) + url.search + url.hash;
}
