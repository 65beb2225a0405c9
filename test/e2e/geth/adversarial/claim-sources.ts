/** Runs the change sources `bal` and `outcome` against a real node, directly and through a lying proxy. */
import assert from 'node:assert/strict'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Prng } from '#base/lib/prng.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { rejectionFault, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { assertIpcMethod } from '#master/client/ipc-allowlist.ts'
import type { BlockWithParent, ProvenChanges } from '#master/prove/changes/change-source.ts'
import { createClaimSources } from '#master/prove/changes/claim-sources.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'

interface Setup {
  readonly source: 'bal' | 'outcome'
  /** Methods that the node is made to refuse. */
  readonly refuses: RegExp
}

const SETUPS: Readonly<Record<'geth' | 'reth', Readonly<Record<string, Setup>>>> = {
  geth: {
    'bal from geth, with a witness': { source: 'bal', refuses: /eth_getProof/ },
    'bal from geth, with proofs': { source: 'bal', refuses: /Witness|eth_getBlockAccessList/ },
  },
  reth: {
    'bal from reth, as JSON': { source: 'bal', refuses: /getRaw|engine/ },
    'bal from reth, as RLP': { source: 'bal', refuses: /eth_getBlockAccessList|engine/ },
    'outcome from reth': { source: 'outcome', refuses: /eth_getCode/ },
  },
}
const LIES_PER_BLOCK = 4

export interface ClaimTally {
  proven: number
  refusedLies: number
}

/**
 * Asserts that each source of a node yields `expected`, and that no false digit in its claims leads to other changes.
 *
 * @param deps.tally is updated under the name of each setup
 */
export async function compareClaims(
  node: GethNode,
  block: { readonly header: Header; readonly parent: Header; readonly expected: ProvenChanges },
  { prng, tally }: { readonly prng: Prng; readonly tally: Map<string, ClaimTally> },
): Promise<void> {
  // The sources must do without the header's commitment to the access list.
  const { hash, stateRoot } = block.header
  const input = { header: { hash, stateRoot }, parent: block.parent } as BlockWithParent
  const responses = new Map<string, Promise<string>>()
  for (const [name, { source, refuses }] of Object.entries(
    SETUPS[node.settings.kind === 'reth' ? 'reth' : 'geth'],
  )) {
    const counts = tally.get(name) ?? { proven: 0, refusedLies: 0 }
    tally.set(name, counts)
    const fetch = (lie: (json: string) => string) => {
      const client = clientOf(async (method, params) => {
        if (refuses.test(method)) return { error: { code: -32601, message: 'Method not found' } }
        const key = JSON.stringify([method, params])
        if (!responses.has(key)) responses.set(key, send(node, method, params))
        const json = (await responses.get(key)) as string
        return JSON.parse(/AccessList|Bodies|Outcome/.test(method) ? lie(json) : json) as RpcOutcome
      })
      const profile = {
        now: () => ({ witness: { kind: 'offered', method: 'debug_executionWitness' } as const }),
      }
      const sources = createClaimSources(client, { clock: createClock(), profile, engine: client })
      return sources[source].fetch(input, new AbortController().signal)
    }
    assert.deepEqual(await fetch((json) => json), block.expected, name)
    counts.proven++
    for (let i = 0; i < LIES_PER_BLOCK; i++) {
      const found = await fetch((json) => withFalseDigit(json, prng))
      if (typeof found === 'object' && 'unavailable' in found) counts.refusedLies++
      else assert.deepEqual(found, block.expected, `${name}, with a false digit`)
    }
  }
}

async function send(node: GethNode, method: string, params: readonly unknown[]): Promise<string> {
  if (method.startsWith('engine_')) return JSON.stringify({ result: await node.engine(method, ...params) })
  assertIpcMethod(method)
  return socketRequest(node.ipc, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
}

function clientOf(request: ExecutionClient['request']): ExecutionClient {
  const call: ExecutionClient['call'] = async (method, params) => {
    const outcome = await request(method, params)
    if ('error' in outcome) throw rejectionFault(method, outcome.error)
    return outcome.result
  }
  return { request, call } as ExecutionClient
}

/** Changes one digit of a hex string. In a key, that both hides a change and adds one. */
function withFalseDigit(json: string, prng: Prng): string {
  const from = Math.max(0, json.indexOf('"blockAccessList"'), json.indexOf('"state"'))
  const strings = [...json.matchAll(/(?<="0x)[\da-f]+/g)].filter(({ index }) => index > from)
  if (strings.length === 0) return json
  const { index, 0: digits } = prng.pick(strings)
  const at = index + prng.between(0, digits.length - 1)
  return json.slice(0, at) + (json[at] === '7' ? '8' : '7') + json.slice(at + 1)
}
