/** The certificate authority (CA) that a client trusts, and its token. */

import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { checkServerIdentity } from "node:tls";

import { type ChannelCredentials, type ChannelOptions, credentials, Metadata } from "@grpc/grpc-js";

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----/g;
const CA_HINT = "`ca` or EVENER_CA must name a copy of tls/ca.pem in the data directory of a node";
const TOKEN_HINT = "use the line that `evener token create` prints";

/** The credentials for `https://` servers. A token is never sent in plaintext. */
export interface Credentials {
  /** The path of a PEM file, or its bytes. By default EVENER_CA, or else the CAs that Node.js trusts. */
  ca?: string | Uint8Array;
  /** By default EVENER_TOKEN, or else the content of EVENER_TOKEN_FILE. */
  token?: string;
}

/** The loaded credentials. */
export interface Tls {
  /** Returns the settings of a gRPC channel to `host:port`. */
  channel: (address: string) => [ChannelCredentials, ChannelOptions];
  ca?: Buffer;
  /** The headers of every request. */
  headers: Record<string, string>;
}

/** Returns whether the options or the environment have a CA or a token. */
export function areGiven({ ca, token }: Credentials): boolean {
  const variables = ["EVENER_CA", "EVENER_TOKEN", "EVENER_TOKEN_FILE"].map(variable);
  return [ca, token, ...variables].some((value) => value !== undefined);
}

/** Reads the CA and the token. */
export function load({ ca = variable("EVENER_CA"), token }: Credentials): Tls {
  const roots = ca === undefined ? null : loadCa(ca);
  const secret = loadToken(token);
  const headers: Tls["headers"] = secret === undefined ? {} : { authorization: `Bearer ${secret}` };
  const metadata = Metadata.fromHttp2Headers(headers);
  const bearer = credentials.createFromMetadataGenerator((_, done) => {
    done(null, metadata);
  });
  const channel: Tls["channel"] = (address) => {
    const host = address.replace(/:\d+$|[[\]]/g, "");
    const tls = credentials.createSsl(roots, null, null, {
      checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
    });
    // gRPC always sends a server name, and TLS allows no IP address there. The check above uses the real host.
    const unnamed = { "grpc.ssl_target_name_override": "evener.invalid", "grpc.default_authority": address };
    return [credentials.combineChannelCredentials(tls, bearer), isIP(host) === 0 ? {} : unnamed];
  };
  return { channel, ca: roots ?? undefined, headers };
}

/** Returns the error code and the hint if gRPC could not connect because of TLS. */
export function handshakeFailure(details: string): { code: string; hint: string } | undefined {
  if (/wrong version number|packet length too long/.test(details)) {
    return { code: "EV0741", hint: "it does not speak TLS: start the node with --secure, or use http://" };
  }
  if (details.includes("certificate")) {
    return { code: "EV0740", hint: `the certificate must be current and name this host, and ${CA_HINT}` };
  }
  return undefined;
}

function loadCa(ca: string | Uint8Array): Buffer {
  const name = typeof ca === "string" ? `the CA file ${ca}` : "the CA";
  const content = typeof ca === "string" ? readFileSync(ca) : Buffer.from(ca);
  const certificates = text(name, content, CA_HINT).match(CERTIFICATE);
  if (!certificates) throw new Error(`${name} has no certificate in PEM format; ${CA_HINT}`);
  return Buffer.from(certificates.join("\n").replace(/\s*[\r\n]\s*/g, "\n"));
}

function loadToken(token = variable("EVENER_TOKEN")): string | undefined {
  if (token !== undefined) return word("the token", Buffer.from(token));
  const path = variable("EVENER_TOKEN_FILE");
  return path === undefined ? undefined : word(`the token file ${path}`, readFileSync(path));
}

function word(name: string, content: Buffer): string {
  const token = text(name, content, TOKEN_HINT);
  if (!/^[!-~]+$/.test(token)) throw new Error(`${name} is not a single word of ASCII characters; ${TOKEN_HINT}`);
  return token;
}

function text(name: string, content: Buffer, hint: string): string {
  const isUtf16 = content.subarray(0, 2).some((byte) => byte === 0 || byte === 0xff);
  if (isUtf16) throw new Error(`${name} is encoded in UTF-16; save it as UTF-8`);
  // This also removes a byte order mark.
  const trimmed = content.toString().trim();
  if (trimmed === "") throw new Error(`${name} is empty; ${hint}`);
  return trimmed;
}

/** Returns an environment variable. An empty one counts as unset. */
function variable(name: string): string | undefined {
  return process.env[name] === "" ? undefined : process.env[name];
}
