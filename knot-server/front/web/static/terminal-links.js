// Opens the links in a terminal. For a program in the space, `localhost` is the space, so such a link opens its port.

import { send } from "./api.js";
import { showProblem } from "./toasts.js";

const OWN_HOSTS = ["localhost", "127.0.0.1", "0.0.0.0", "[::1]", "[::]"];

/**
 * Opens a link in a new window, which gets no access to this one.
 * @param {MouseEvent} _
 * @param {string} address
 */
export async function openLink(_, address) {
  try {
    const url = new URL(address);
    open(OWN_HOSTS.includes(url.hostname) ? await portAddress(url) : address, "_blank", "noopener,noreferrer");
  } catch (error) {
    showProblem(error instanceof Error ? error.message : String(error));
  }
}

/**
 * @param {URL} url
 * @returns {Promise<string>}
 */
async function portAddress(url) {
  const number = Number(url.port || (url.protocol === "https:" ? 443 : 80));
  const space = document.querySelector("#terminal")?.getAttribute("data-space");
  /** @type {{ports: {number: number, url: string | null}[], any_url: string | null}} */
  const { ports, any_url: any } = await send("GET", `/api/v1/spaces/${space}/ports`, undefined);
  const base = ports.find((port) => port.number === number && port.url)?.url ?? any?.replace("PORT", String(number));
  if (!base) throw new Error(`Port ${number} of this space has no address. Its page shows how to forward it to your computer.`);
  return base + url.pathname.slice(1) + url.search + url.hash;
}
