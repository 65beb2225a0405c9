/** SHA-256 in Node's pool of threads: the names of a snapshot's chunks, which `sha256sum` can check. */
import { subtle } from 'node:crypto'

/** 64 digits. */
export async function sha256(bytes: Uint8Array): Promise<string> {
  return Buffer.from(await subtle.digest('SHA-256', bytes as Uint8Array<ArrayBuffer>)).toString('hex')
}
