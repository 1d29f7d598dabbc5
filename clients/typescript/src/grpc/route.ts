/** The way to a server, as the variables that gRPC clients honour determine it. */

import { readFileSync } from "node:fs";
import { BlockList, isIPv4 } from "node:net";

import { warnOnce } from "../options.js";
import type { Route } from "./dial.js";

/** Returns the route to `host` or `host:port`. A secure one trusts `ca`, or else the default CAs. */
export function routeTo(address: string, secure?: { ca?: string }): Route {
  const authority = /:\d+$/.test(address) ? address : `${address}:${secure ? 443 : 80}`;
  const [host, port] = [authority.replace(/:\d+$|[[\]]/g, ""), Number(authority.split(":").at(-1))];
  const { GRPC_DEFAULT_SSL_ROOTS_FILE_PATH: roots, GRPC_SSL_CIPHER_SUITES: ciphers } = process.env;
  const tls = secure && { ca: secure.ca ?? (roots ? readFileSync(roots, "utf8") : undefined), ciphers };
  return { authority, host, port, tls, proxy: isExempt(host) ? undefined : proxy() };
}

function proxy(): Route["proxy"] {
  const variable = ["grpc_proxy", "https_proxy", "http_proxy"].find((name) => process.env[name]);
  if (variable === undefined) return undefined;
  const text = process.env[variable]!;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "http:") return void warnOnce(`${variable} is ignored, because it is not an http:// URL`);
  const { hostname, port, username, password } = url;
  const user = password ? decodeURIComponent(`${username}:${password}`) : username;
  return { host: hostname.replace(/[[\]]/g, ""), port: Number(port || 80), user };
}

/** Returns whether a host is reached directly. The list has endings of names, and ranges of IPv4 addresses. */
function isExempt(host: string): boolean {
  const list = process.env.no_grpc_proxy || process.env.no_proxy;
  return list ? list.split(",").some((entry) => host.endsWith(entry) || isInRange(host, entry)) : false;
}

function isInRange(host: string, range: string): boolean {
  const [, network = "", bits] = /^(.+)\/(\d+)$/.exec(range) ?? [];
  if (!isIPv4(host) || !isIPv4(network) || Number(bits) > 32) return false;
  const addresses = new BlockList();
  addresses.addSubnet(network, Number(bits));
  return addresses.check(host);
}
