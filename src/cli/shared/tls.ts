/** The TLS identity of a process at the inner doors of its cluster, from three files. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createSecureContext } from 'node:tls'
import { Fault, messageOf } from '#lib/fault.ts'
import type { TlsIdentity } from '#io/node/net/tls.ts'
import { createTransport } from '#io/node/net/transport.ts'
import type { ServerCertificate } from '#io/net/http.ts'
import type { Transport } from '#io/net/transport.ts'
import type { OptionTable } from '#lib/options.ts'

/** Of every process that has a door for others of the cluster, or calls one. */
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

export interface TlsSettings {
  readonly tlsCertPath?: string | undefined
  readonly tlsKeyPath?: string | undefined
  readonly tlsCaPath?: string | undefined
}

/** Connections to other processes of the cluster, with TLS where it is asked for. @throws Fault options/tls */
export function transportFor(settings: TlsSettings): Transport {
  return createTransport(identityIn(settings))
}

function identityIn({ tlsCertPath, tlsKeyPath, tlsCaPath }: TlsSettings): TlsIdentity | undefined {
  if (tlsCertPath === undefined && tlsKeyPath === undefined && tlsCaPath === undefined) return undefined
  const together =
    "for TLS inside the cluster (a gateway's HTTPS is --https-cert), --tls-cert, --tls-key and --tls-ca belong together"
  const parse = (pem: string): X509Certificate => new X509Certificate(pem)
  const cert = readPem('tls-cert', tlsCertPath, { parse, together })
  const key = readPem('tls-key', tlsKeyPath, { parse: createPrivateKey, together })
  const ca = readPem('tls-ca', tlsCaPath, { parse, together })
  if (!cert.parsed.checkPrivateKey(key.parsed))
    throw wrong(`--tls-key ${tlsKeyPath} is not the key of --tls-cert ${tlsCertPath}`)
  return { cert: cert.pem, key: key.pem, ca: ca.pem }
}

/** Of a server for users, from the flags `--NAME-cert` and `--NAME-key`. @throws Fault options/tls */
export function certificateFrom(
  name: string,
  certPath: string | undefined,
  keyPath: string | undefined,
): ServerCertificate {
  const together = `--${name}-cert and --${name}-key belong together`
  const parse = (pem: string): X509Certificate => {
    createSecureContext({ cert: pem }) // reads the whole chain
    return new X509Certificate(pem)
  }
  const cert = readPem(`${name}-cert`, certPath, { parse, together })
  const key = readPem(`${name}-key`, keyPath, { parse: createPrivateKey, together })
  if (cert.parsed.checkPrivateKey(key.parsed)) return { cert: cert.pem, key: key.pem }
  throw wrong(`--${name}-key ${keyPath} is not the key of --${name}-cert ${certPath}`)
}

/** @param options.together for a person, where `flag` is missing. @throws Fault options/tls */
export function readPem<T>(
  flag: string,
  path: string | undefined,
  { parse, together }: { readonly parse: (pem: string) => T; readonly together: string },
): { readonly pem: string; readonly parsed: T } {
  if (path === undefined) throw wrong(`${together}: add --${flag}`)
  try {
    const pem = readFileSync(path, 'utf8')
    return { pem, parsed: parse(pem) }
  } catch (error) {
    throw wrong(`--${flag} ${path} cannot be used: ${messageOf(error)}`)
  }
}

function wrong(message: string): Fault {
  return new Fault('options/tls', message)
}
