/** Checks the certificates for mutual TLS as a peer would, against this machine's clock. */
import { X509Certificate } from 'node:crypto'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { isLoopback } from '#service/cluster-file/topology.ts'
import { loadIdentity, type TlsSettings } from '#service/runtime/credentials/tls.ts'
import type { Finding } from '#master/profile/findings.ts'

/** The check warns this long before the certificate expires. */
const EXPIRY_NOTICE_MS = 30 * 86_400_000
const REPLACE = 'replace the tls folder on all machines with a new one from drover init --dir DIR'

/** Returns the finding on the cluster's TLS. @throws Fault options/tls */
export function checkCertificates(
  settings: TlsSettings,
  { hosts }: Pick<ClusterFile, 'hosts'>,
  nowMs: number,
): Finding[] {
  const found = (status: Finding['status'], text: string, remedy?: string): Finding[] => [
    { topic: 'tls', status, text, remedy },
  ]

  const identity = loadIdentity(settings)
  if (identity === undefined) {
    if (hosts.every(isLoopback)) return []
    return found('limited', 'traffic between the processes is not encrypted', 'set tls, as drover init does')
  }

  const chain = parseAll(identity.cert)
  const authority = parseAll(identity.ca).find((ca) => chain.some((cert) => cert.verify(ca.publicKey)))
  if (authority === undefined)
    return found(
      'failed',
      `${settings.tlsCertPath} is not signed by ${settings.tlsCaPath}`,
      'copy the whole tls folder from another machine',
    )

  // The chain is valid only while all of its certificates and the authority's are.
  const fromMs = Math.max(...[authority, ...chain].map(({ validFromDate }) => validFromDate.getTime()))
  const toMs = Math.min(...[authority, ...chain].map(({ validToDate }) => validToDate.getTime()))
  const clock = `this machine's clock says ${minuteOf(nowMs)}`

  if (nowMs < fromMs)
    return found('failed', `the certificate is valid from ${minuteOf(fromMs)}, but ${clock}`, 'set the clock')
  if (nowMs > toMs)
    return found(
      'failed',
      `the certificate expired at ${minuteOf(toMs)}, and ${clock}`,
      `set the clock; or ${REPLACE}`,
    )
  if (nowMs > toMs - EXPIRY_NOTICE_MS)
    return found('limited', `the certificate expires at ${minuteOf(toMs)}`, REPLACE)

  return found('ok', `the certificate is valid until ${minuteOf(toMs)}`)
}

/** Parses every certificate in a PEM text. */
function parseAll(pem: string): X509Certificate[] {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []
  return blocks.map((block) => new X509Certificate(block))
}

/** Formats a time to the minute, as in `2025-01-31 12:00 UTC`. */
function minuteOf(ms: number): string {
  return `${new Date(ms).toISOString().slice(0, 16).replace('T', ' ')} UTC`
}
