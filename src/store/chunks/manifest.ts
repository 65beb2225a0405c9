/** The list of a snapshot's chunks, as JSON. Its id is the keccak-256 of its bytes. docs/snapshots.md has the format. */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { fromUtf8, type Hex, toHex, utf8 } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Blob, Chunk } from './chunk.ts'

/** Of manifests and chunks. It does not change with the schema of the store. */
const SCHEMA = 1

/** Chunks whose keys ascend from one to the next. */
export type Run = readonly Chunk[]

export interface Manifest {
  readonly id: string
  readonly cluster: string
  /** Decimal. */
  readonly chainId: string
  readonly generation: number
  /** RecordLog.identity. */
  readonly feed: string
  /** The next record to read. */
  readonly position: number
  readonly block: BlockRef
  readonly stateRoot: Hex
  /** Milliseconds since 1970. */
  readonly takenAtMs: number
  /** Of a cluster that began at the genesis: the value of an account or slot begins with its plain key. */
  readonly hasPlainKeys: boolean
  /** The base, and then the layers from old to new. Keys are those of keys.ts, and an empty value removes its key. */
  readonly layers: readonly Run[]
  /** Number (4 bytes) → frame without a delta. */
  readonly blocks: Run
  /** Hashes of the chunks that the newest blocks used, the busiest first. */
  readonly hot: readonly string[]
  /** store/base-state/join-point.ts. */
  readonly joinPoint: Blob
  /** What a master knows of the feed up to `position`. */
  readonly checkpoint?: Blob | undefined
}

export const manifestName = (id: string): string => `manifests/${id}`
export const chunkName = (hash: string): string => `chunks/${hash}`

export function encodeManifest(fields: object): { readonly id: string; readonly bytes: Uint8Array } {
  const bytes = utf8(JSON.stringify({ schema: SCHEMA, ...fields }))
  return { id: idOf(bytes), bytes }
}

/** @throws Fault snapshot/damaged, snapshot/schema */
export function decodeManifest<T = Manifest>(id: string, bytes: Uint8Array): T {
  if (idOf(bytes) !== id)
    throw new Fault('snapshot/damaged', `the manifest ${id} does not have the hash that is its name`, { id })
  const { schema, ...fields } = objectIn(id, bytes)
  if (schema === SCHEMA) return { ...fields, id } as T
  throw new Fault(
    'snapshot/schema',
    `the snapshot ${id} has schema ${schema}, and this release reads ${SCHEMA}: use the release that wrote it`,
    { id },
  )
}

function objectIn(id: string, bytes: Uint8Array): { readonly schema?: unknown } {
  try {
    return JSON.parse(fromUtf8(bytes)) ?? {}
  } catch (cause) {
    throw new Fault('snapshot/damaged', `the manifest ${id} is not JSON`, { id }, { cause })
  }
}

export function blobsOf({ layers, blocks, joinPoint, checkpoint }: Omit<Manifest, 'id'>): Blob[] {
  return [...layers.flat(), ...blocks, joinPoint, ...(checkpoint ? [checkpoint] : [])]
}

export function bytesOf(blobs: readonly Blob[]): number {
  return blobs.reduce((sum, { bytes }) => sum + bytes, 0)
}

function idOf(bytes: Uint8Array): string {
  return toHex(keccak256(bytes)).slice(2)
}
