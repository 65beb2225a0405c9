/**
 * Recordings of the adversarial calls beside the nodes of the known chains. guard.e2e.test.ts makes them, and
 * test/conformance/known-chains.test.ts replays them.
 */
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { Alloc } from '#test/e2e/geth/devnet.ts'
import type { Call } from './bed.ts'
import type { GuardRun, Request } from './guard-run.ts'

/** The entry in the table of known chains for which each recording is the evidence. */
export const RECORDED_CHAINS = {
  base: ['Base'],
  bsc: ['BNB Smart Chain'],
  bor: ['Polygon PoS'],
  'op-reth-karst': ['OP Mainnet', 'op-reth'],
  'op-reth-lagoon': ['OP Mainnet', 'op-reth'],
} as const satisfies Record<string, readonly [name: string, client?: string]>

export type RecordedNode = keyof typeof RECORDED_CHAINS

export interface Recording {
  readonly alloc: Alloc
  readonly calls: readonly Call[]
  /** What the guard did beside the real node. */
  readonly counts: GuardRun['counts']
  /** The node's responses, by `keyOf`. */
  readonly responses: Readonly<Record<string, RpcOutcome>>
}

export function readRecording(name: RecordedNode): Recording {
  return JSON.parse(brotliDecompressSync(readFileSync(fileOf(name))).toString())
}

export function writeRecording(name: RecordedNode, recording: Recording): void {
  writeFileSync(fileOf(name), brotliCompressSync(JSON.stringify(recording)))
}

/** Returns a function that makes requests, and adds their responses to `responses`. */
export function recorderOf(request: Request, responses: Record<string, RpcOutcome>): Request {
  return async (method, params) => (responses[keyOf(method, params)] = await request(method, params))
}

/** Returns a node that has the recorded responses. It times out on any other request, which confirms nothing. */
export function replayOf({ responses }: Recording): Request {
  const error = { code: -32_002, message: 'request timed out: it is not in the recording' }
  return async (method, params) => responses[keyOf(method, params)] ?? { error }
}

function keyOf(method: string, params: readonly unknown[]): string {
  return hash('sha256', JSON.stringify([method, params]), 'base64url').slice(0, 8)
}

function fileOf(name: RecordedNode): URL {
  return new URL(`../../conformance/testdata/${name}-calls.json.br`, import.meta.url)
}
