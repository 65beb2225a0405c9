/**
 * Tokens for the IAM authentication of Amazon MSK. A token is a presigned URL for `kafka-cluster:Connect`, in
 * base64url. The AWS SDK finds the credentials in the standard locations, and renews them.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { defaultProvider } from '@aws-sdk/credential-provider-node'
import { Sha256 } from '@smithy/core/checksum'
import { SignatureV4 } from '@smithy/signature-v4'
import { messageOf } from '#base/lib/fault.ts'
import type { TokenSource } from './address.ts'
import { TOKEN_TIMEOUT_MS, tokenFault } from './oauth.ts'

const LIFETIME_S = 900
const BROKER_REGION = /\.kafka(?:-serverless)?\.([a-z\d-]+)\.amazonaws\.com(?:\.cn)?$/

/** Signs tokens for the region in a broker's name, or else for `AWS_REGION`. */
export function mskTokens(): TokenSource {
  // Keep the session's name, because it is part of the principal, which must not change on reauthentication.
  const provider = defaultProvider({ roleSessionName: process.env['AWS_ROLE_SESSION_NAME'] ?? 'drover' })

  return {
    async get(broker) {
      const region = BROKER_REGION.exec(broker)?.[1] ?? process.env['AWS_REGION']
      if (!region) throw tokenFault('AWS', `the name ${broker} has no region: set AWS_REGION`)

      const credentials = await Promise.race([provider(), timeout()]).catch((error: unknown) => {
        throw tokenFault('AWS', messageOf(error))
      })
      const leftS = Math.floor(((credentials.expiration?.getTime() ?? Infinity) - Date.now()) / 1_000)

      const hostname = `kafka.${region}.amazonaws.com`
      const signer = new SignatureV4({ service: 'kafka-cluster', region, credentials, sha256: Sha256 })
      const request = { method: 'GET', protocol: 'https:', hostname, path: '/', headers: { host: hostname } }
      const { query } = await signer.presign(
        { ...request, query: { Action: 'kafka-cluster:Connect' } },
        { expiresIn: Math.min(LIFETIME_S, leftS) },
      )

      const parameters = new URLSearchParams({ ...query, 'User-Agent': 'drover' })
      return Buffer.from(`https://${hostname}/?${parameters}`).toString('base64url')
    },
  }
}

/** Rejects after the time that a token may take, because the SDK waits for STS without a limit. */
async function timeout(): Promise<never> {
  await sleep(TOKEN_TIMEOUT_MS, undefined, { ref: false })
  throw new Error(`no credentials within ${TOKEN_TIMEOUT_MS} ms`)
}
