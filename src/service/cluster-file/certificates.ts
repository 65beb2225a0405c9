/**
 * Creates the certificates for mutual TLS between members: a CA, and one certificate that all machines share. The CA's key
 * is discarded, because its signature alone proves membership, and it should never sign anything else.
 */
import 'reflect-metadata'
import { KeyObject, type webcrypto } from 'node:crypto'
import { isIP } from 'node:net'
import * as x509 from '@peculiar/x509'

const DAY_MS = 86_400_000
/**
 * How far in the past a certificate becomes valid. This allows for clock skew, and for a clock that is set to
 * the wrong time zone.
 */
const BACKDATED_MS = 2 * DAY_MS
const VALID_MS = 20 * 365 * DAY_MS
/**
 * The algorithm of keys and signatures. It is not Ed25519, because browsers reject that, and the dashboard
 * serves the same certificate.
 */
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

/** Returns the CA's certificate, and the members' certificate and key, in PEM. `hosts` are IP addresses or names. */
export async function createCertificates(
  cluster: string,
  hosts: readonly string[],
  nowMs = Date.now(),
): Promise<{ readonly ca: string; readonly cert: string; readonly key: string }> {
  const authority = await generateKeys()
  const member = await generateKeys()
  const common = {
    notBefore: new Date(nowMs - BACKDATED_MS),
    notAfter: new Date(nowMs + VALID_MS),
    signingAlgorithm: ALGORITHM,
  }

  const ca = await x509.X509CertificateGenerator.createSelfSigned({
    ...common,
    name: [{ O: [cluster] }, { CN: ['Drover CA'] }],
    keys: authority,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      await x509.SubjectKeyIdentifierExtension.create(authority.publicKey),
    ],
  })

  const cert = await x509.X509CertificateGenerator.create({
    ...common,
    subject: [{ O: [cluster] }, { CN: ['Drover member'] }],
    issuer: ca.subjectName,
    publicKey: member.publicKey,
    signingKey: authority.privateKey,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([
        x509.ExtendedKeyUsage.serverAuth,
        x509.ExtendedKeyUsage.clientAuth,
      ]),
      new x509.SubjectAlternativeNameExtension(
        hosts.map((value) => ({ type: isIP(value) ? 'ip' : 'dns', value })),
      ),
      await x509.AuthorityKeyIdentifierExtension.create(authority.publicKey),
    ],
  })

  return {
    ca: `${ca.toString('pem')}\n`,
    cert: `${cert.toString('pem')}\n`,
    key: String(KeyObject.from(member.privateKey).export({ type: 'pkcs8', format: 'pem' })),
  }
}

function generateKeys(): Promise<webcrypto.CryptoKeyPair> {
  return crypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
}
