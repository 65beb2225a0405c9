/**
 * SHA-256, computed in Node's thread pool. Snapshot chunks are named by this hash, so `sha256sum` can verify
 * them.
 */
import { subtle } from 'node:crypto'

/** Computes the SHA-256 of `bytes` as 64 hex digits, without a `0x` prefix. */
export async function sha256(bytes: Uint8Array): Promise<string> {
  return Buffer.from(await subtle.digest('SHA-256', bytes as Uint8Array<ArrayBuffer>)).toString('hex')
}
