/** Uses the openssl command to create a cluster's CA and certificates signed by it. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TlsIdentity } from '#base/io/node/net/tls.ts'

export interface CertificateFiles {
  readonly cert: string
  readonly key: string
  readonly ca: string
}

export interface Authority {
  /**
   * Issues a certificate.
   *
   * @param days the validity period; -1 yields an expired certificate
   */
  issue(name: string, days?: number, keyType?: 'ec' | 'rsa'): CertificateFiles
}

const KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']

export function makeAuthority(dir: string, name: string): Authority {
  const fileOf = (kind: string): string => join(dir, `${name}.${kind}`)
  const ca = fileOf('pem')
  const caKey = fileOf('key')
  openssl('req', '-x509', ...KEY, '-keyout', caKey, '-out', ca, '-subj', `/CN=${name}`, '-days', '2')
  return {
    issue(holder, days = 2, keyType = 'ec') {
      const [cert, key, request] = ['pem', 'key', 'csr'].map((kind) => fileOf(`${holder}.${kind}`)) as [
        string,
        string,
        string,
      ]
      const newKey = keyType === 'ec' ? KEY : ['-newkey', 'rsa:2048', '-nodes']
      openssl('req', ...newKey, '-keyout', key, '-out', request, '-subj', `/CN=${holder}`)
      const signing = ['-CA', ca, '-CAkey', caKey, '-CAcreateserial', '-days', String(days)]
      openssl('x509', '-req', '-in', request, '-out', cert, ...signing)
      return { cert, key, ca }
    },
  }
}

export function identityOf({ cert, key, ca }: CertificateFiles): TlsIdentity {
  return { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8'), ca: readFileSync(ca, 'utf8') }
}

function openssl(...words: readonly string[]): void {
  const { status, stderr } = spawnSync('openssl', words, { encoding: 'utf8' })
  if (status !== 0) throw new Error(`openssl ${words[0]}: ${stderr}`)
}
