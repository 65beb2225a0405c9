/**
 * TLS options: loads the certificate, key and CA for mutual TLS between members, and the certificates of
 * public servers.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { statSync } from 'node:fs'
import { createSecureContext } from 'node:tls'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { TlsIdentity } from '#base/io/node/net/tls.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import type { ServerCertificate } from '#base/io/net/http.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { loadCredentials, type ReadText } from './accepted-credentials.ts'
import { type OptionalAddresses, bypassOwnAddress } from '#service/runtime/ports/addresses.ts'

/** Options of every process that connects to other members or accepts their connections. */
export const tlsOptions = {
  tlsCertPath: {
    flag: 'tls-cert',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: 'Certificate for mutual TLS between members, in PEM. Requires --tls-key and --tls-ca',
  },
  tlsKeyPath: {
    flag: 'tls-key',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: 'Private key of --tls-cert, in PEM',
  },
  tlsCaPath: {
    flag: 'tls-ca',
    type: 'text',
    value: 'file',
    group: 'Security',
    help: "Certificate of the cluster's CA, in PEM. This CA must sign only the certificates of members",
  },
} as const satisfies OptionTable

/** Options of a public server: a gateway or the dashboard. */
export const httpsOptions = {
  httpsCertPath: {
    flag: 'https-cert',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Serve HTTPS with this PEM certificate chain. A gateway reloads it when it changes',
  },
  httpsKeyPath: {
    flag: 'https-key',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Private key of --https-cert, in PEM',
  },
} as const satisfies OptionTable

export interface TlsSettings {
  readonly tlsCertPath?: string | undefined
  readonly tlsKeyPath?: string | undefined
  readonly tlsCaPath?: string | undefined
}

/**
 * Creates the transport for connections between members, with mutual TLS if it is configured.
 *
 * @throws Fault options/tls, options/invalid
 */
export function transportFor(settings: TlsSettings & OptionalAddresses): Transport {
  const transport = createTransport(followIdentity(settings))

  // Dial this process's own advertised address locally, because behind a NAT it may be unreachable from the
  // inside.
  const bypass = bypassOwnAddress(settings)
  return { ...transport, connect: (address, options) => transport.connect(bypass(address), options) }
}

/**
 * Like `loadIdentity`, but returns a function that loads the credentials again if a file has changed. It keeps the previous
 * ones while the files are invalid, as they are in the middle of a renewal.
 *
 * @throws Fault options/tls
 */
export function followIdentity(settings: TlsSettings): (() => TlsIdentity) | undefined {
  const { tlsCertPath, tlsKeyPath, tlsCaPath } = settings
  const paths = [tlsCertPath, tlsKeyPath, tlsCaPath].filter((path) => path !== undefined)
  let loadedVersion = paths.map(versionOf).join()
  const first = loadIdentity(settings)
  if (first === undefined) return undefined

  let identity = first
  return () => {
    const version = paths.map(versionOf).join()
    if (version === loadedVersion) return identity

    try {
      identity = loadIdentity(settings) ?? identity
      loadedVersion = version
    } catch (error) {
      if (!(error instanceof Fault)) throw error
    }
    return identity
  }
}

/** Returns a text that changes when a file is written or replaced. */
function versionOf(path: string): string {
  try {
    const { ino, ctimeMs, size } = statSync(path)
    return `${ino} ${ctimeMs} ${size}`
  } catch (error) {
    return messageOf(error) // the error is reported when the file is read
  }
}

/** Loads the credentials for mutual TLS between members, if they are configured. @throws Fault options/tls */
export function loadIdentity({ tlsCertPath, tlsKeyPath, tlsCaPath }: TlsSettings): TlsIdentity | undefined {
  if (tlsCertPath === undefined && tlsKeyPath === undefined && tlsCaPath === undefined) return undefined

  const together =
    "for TLS inside the cluster (a gateway's HTTPS uses --https-cert), --tls-cert, --tls-key and --tls-ca must be set together"
  const parse = (pem: string): X509Certificate => new X509Certificate(pem)

  return loadCredentials((read) => {
    const cert = readPem('tls-cert', tlsCertPath, { parse: parseChain, together, read })
    const key = readPem('tls-key', tlsKeyPath, { parse: createPrivateKey, together, read })
    const ca = readPem('tls-ca', tlsCaPath, { parse, together, read })
    if (!cert.parsed.checkPrivateKey(key.parsed))
      throw tlsFault(`--tls-key ${tlsKeyPath} does not match --tls-cert ${tlsCertPath}`)
    return { cert: cert.pem, key: key.pem, ca: ca.pem }
  })
}

/**
 * Loads the certificate and key of a public server from `--https-cert` and `--https-key`.
 *
 * @throws Fault options/tls if a file is missing or invalid, or the two do not match
 */
export function loadCertificate(
  certPath: string | undefined,
  keyPath: string | undefined,
): ServerCertificate {
  const together = '--https-cert and --https-key must be set together'
  return loadCredentials((read) => {
    const cert = readPem('https-cert', certPath, { parse: parseChain, together, read })
    const key = readPem('https-key', keyPath, { parse: createPrivateKey, together, read })
    if (cert.parsed.checkPrivateKey(key.parsed)) return { cert: cert.pem, key: key.pem }
    throw tlsFault(`--https-key ${keyPath} does not match --https-cert ${certPath}`)
  })
}

/**
 * Reads and parses the PEM file that `flag` names.
 *
 * @param options.together states which flags must be set together, for the error if `flag` is missing
 * @throws Fault options/tls
 */
export function readPem<T>(
  flag: string,
  path: string | undefined,
  {
    parse,
    together,
    read,
  }: { readonly parse: (pem: string) => T; readonly together: string; readonly read: ReadText },
): { readonly pem: string; readonly parsed: T } {
  if (path === undefined) throw tlsFault(`${together}: add --${flag}`)
  try {
    const pem = read(path)
    return { pem, parsed: parse(pem) }
  } catch (error) {
    throw tlsFault(`cannot load --${flag} ${path}: ${messageOf(error)}`)
  }
}

/** Validates a whole chain, and returns its first certificate. */
function parseChain(pem: string): X509Certificate {
  createSecureContext({ cert: pem })
  return new X509Certificate(pem)
}

function tlsFault(message: string): Fault {
  return new Fault('options/tls', message)
}
