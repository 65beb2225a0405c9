/** Object storage in an S3 bucket. The AWS SDK finds the credentials and region in the standard locations. */
import { hash, randomUUID } from 'node:crypto'
import {
  DeleteObjectCommand,
  GetBucketLifecycleConfigurationCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  S3Client,
  S3ServiceException,
} from '@aws-sdk/client-s3'
import { Fault } from '#base/lib/fault.ts'
import type { ObjectInfo, ObjectStore } from '#base/io/storage/object-store.ts'
import { networkReason } from '#base/lib/network-error.ts'
import { ARCHIVE_CLASSES, auditBucket } from './bucket-audit.ts'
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
      `cannot access ${address}: ${reasonOf(cause)}`,
      { address },
      { cause },
    )
  }

  /** Lists a folder, one page at a time. */
  async function* pagesOf(folder: string): AsyncGenerator<ObjectInfo[]> {
    const Prefix = at(`${folder}/`).Key
    let ContinuationToken: string | undefined
    do {
      const command = new ListObjectsV2Command({ Bucket, Prefix, ContinuationToken })
      const page = await client.send(command, withTimeout()).catch(failed)
      ContinuationToken = page.NextContinuationToken
      if (page.IsTruncated && !ContinuationToken) failed(new Error('a listing ends before its last page'))

      yield (page.Contents ?? []).map(({ Key = '', Size = 0, LastModified, StorageClass }) => ({
        file: Key.slice(Prefix.length),
        bytes: Size,
        writtenAtMs: Number(LastModified),
        ...(ARCHIVE_CLASSES.has(StorageClass) && { isArchived: true }),
      }))
    } while (ContinuationToken)
  }

  const get = async (name: string): Promise<Uint8Array | undefined> => {
    try {
      const { Body } = await client.send(new GetObjectCommand(at(name)), withTimeout())
      return await Body?.transformToByteArray()
    } catch (cause) {
      const code = cause instanceof S3ServiceException ? cause.name : undefined
      if (code === 'NoSuchKey') return undefined
      if (code === 'InvalidObjectState') throw archived(name, address)
      return failed(cause)
    }
  }

  // Send a checksum, because a bucket with a default Object Lock retention rejects a write without one.
  const put = (name: string, Body: Uint8Array) => {
    const command = new PutObjectCommand({ ...at(name), Body, ContentMD5: hash('md5', Body, 'base64') })
    return client.send(command, withTimeout()).catch(failed)
  }

  // Google Cloud Storage responds with 404 if the object does not exist, where S3 succeeds.
  const remove = (name: string) =>
    client.send(new DeleteObjectCommand(at(name)), withTimeout()).catch((cause: unknown) => {
      const isGone =
        cause instanceof S3ServiceException &&
        cause.$metadata.httpStatusCode === 404 &&
        cause.name !== 'NoSuchBucket'
      return isGone ? undefined : failed(cause)
    })

  /** Reads the bucket's lifecycle rules. Returns undefined if the server has no such call, or denies it. */
  const readRules = () =>
    client.send(new GetBucketLifecycleConfigurationCommand({ Bucket }), withTimeout()).then(
      ({ Rules = [] }) => Rules,
      (cause: Error) => (cause.name === 'NoSuchLifecycleConfiguration' ? [] : undefined),
    )

  /** Writes and deletes an object, and returns what the responses reveal about the bucket. */
  const probe = async () => {
    const name = `chunks/probe-${randomUUID()}`
    const { Expiration } = await put(name, Uint8Array.of(0))
    return { expiration: Expiration, isVersioned: (await remove(name))?.DeleteMarker === true }
  }

  return {
    address,
    async list(folder) {
      const listed: ObjectInfo[] = []
      for await (const page of pagesOf(folder)) listed.push(...page)
      return listed
    },
    get,
    put: async (name, bytes) => void (await put(name, bytes)),
    remove: async (name) => void (await remove(name)),
    audit: async (access) =>
      auditBucket({
        prefix: at('').Key,
        rules: await readRules(),
        // Chunks are named by their hashes, so the first page is a random sample.
        chunks: (await pagesOf('chunks').next()).value ?? [],
        probe: access === 'write' ? await probe() : undefined,
      }),
  }
}

/** Describes a failed request. An error of the server gets its status and code, because it may have no text. */
function reasonOf(cause: unknown): string {
  if (!(cause instanceof Error)) return networkReason(cause)

  const status = (cause as Partial<S3ServiceException>).$metadata?.httpStatusCode ?? 0
  if (status < 300) return networkReason(cause)
  return cause instanceof S3ServiceException
    ? `HTTP ${status} ${cause.name}: ${cause.message}`
    : `HTTP ${status}, without an error of S3`
}

/**
 * Creates the Fault for reading an archived object. A chunk counts as damaged, so that the next snapshot writes
 * it again. Nothing can replace another object, such as a manifest, so that must not be skipped.
 */
function archived(name: string, address: string): Fault {
  return new Fault(
    name.startsWith('chunks/') ? 'snapshot/damaged' : 'snapshot/storage',
    `${name} in ${address} is archived: restore it, and exempt this location from the bucket's lifecycle rules`,
    { address, isArchived: true },
  )
}

function createClient(endpoint: string | undefined): S3Client {
  return new S3Client({
    ...(endpoint && { endpoint, forcePathStyle: true, region: process.env['AWS_REGION'] ?? 'us-east-1' }),
    maxAttempts: 8,
    // Set timeouts, because by default the SDK waits on a dead connection for as long as TCP does, and never
    // retries.
    requestHandler: { connectionTimeout: CONNECT_TIMEOUT_MS, socketTimeout: SILENCE_MS_MAX },
    // Turn off the SDK's checksums, which many S3-compatible servers reject. A write has `Content-MD5`, and
    // every object is verified against its name when it is read.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
  })
}
