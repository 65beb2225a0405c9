/** Object storage in an S3 bucket. The AWS SDK finds the credentials and region in the standard locations. */
import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  S3Client,
} from '@aws-sdk/client-s3'
import { Fault } from '#base/lib/fault.ts'
import type { ObjectInfo, ObjectStore } from '#base/io/storage/object-store.ts'
import { networkReason } from '#base/lib/network-error.ts'
import { storageLimits } from './limits.ts'

const CONNECT_TIMEOUT_MS = 5_000
/**
 * How long a socket may be idle. It allows for a slow link that is still emptying the kernel's send buffer,
 * which looks like silence.
 */
const SILENCE_MS_MAX = 30_000

/**
 * Opens a bucket as object storage, until the signal is aborted. The methods throw Fault snapshot/storage.
 * @param address `s3://BUCKET/PREFIX`
 * @param endpoint URL of an S3-compatible server other than Amazon's
 */
export function openS3(address: string, endpoint: string | undefined, signal: AbortSignal): ObjectStore {
  const [Bucket, ...path] = address.split('/').slice(1).filter(Boolean)
  const client = createClient(endpoint)
  signal.addEventListener('abort', () => client.destroy(), { once: true })

  const at = (name: string) => ({ Bucket, Key: [...path, name].join('/') })
  const withTimeout = () => ({ abortSignal: AbortSignal.timeout(storageLimits.s3TimeoutMs.value) })
  const failed = (cause: unknown): never => {
    throw new Fault(
      'snapshot/storage',
      `cannot access ${address}: ${networkReason(cause)}`,
      { address },
      { cause },
    )
  }

  return {
    address,
    async list(folder) {
      const Prefix = at(`${folder}/`).Key
      const listed: ObjectInfo[] = []
      let ContinuationToken: string | undefined
      do {
        const command = new ListObjectsV2Command({ Bucket, Prefix, ContinuationToken })
        const page = await client.send(command, withTimeout()).catch(failed)
        for (const { Key = '', Size = 0, LastModified } of page.Contents ?? [])
          listed.push({ file: Key.slice(Prefix.length), bytes: Size, writtenAtMs: Number(LastModified) })
        ContinuationToken = page.NextContinuationToken
        if (page.IsTruncated && !ContinuationToken) failed(new Error('a listing ends before its last page'))
      } while (ContinuationToken)
      return listed
    },
    get: (name) =>
      client
        .send(new GetObjectCommand(at(name)), withTimeout())
        .then(({ Body }) => Body?.transformToByteArray())
        .catch((cause: Error) => (cause.name === 'NoSuchKey' ? undefined : failed(cause))),
    put: (name, Body) =>
      client.send(new PutObjectCommand({ ...at(name), Body }), withTimeout()).then(() => {}, failed),
    remove: (name) => client.send(new DeleteObjectCommand(at(name)), withTimeout()).then(() => {}, failed),
  }
}

function createClient(endpoint: string | undefined): S3Client {
  return new S3Client({
    ...(endpoint && { endpoint, forcePathStyle: true, region: process.env['AWS_REGION'] ?? 'us-east-1' }),
    maxAttempts: 8,
    // Set timeouts, because by default the SDK waits on a dead connection for as long as TCP does, and never
    // retries.
    requestHandler: { connectionTimeout: CONNECT_TIMEOUT_MS, socketTimeout: SILENCE_MS_MAX },
    // Turn off the SDK's checksums, which many S3-compatible servers reject. Every object is verified against
    // its name anyway.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
  })
}
