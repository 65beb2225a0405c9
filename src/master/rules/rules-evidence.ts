/**
 * Collects the evidence on a node's rules: `eth_config`, its own chain config, the fields of its latest
 * header, and whether its EVM has the CLZ opcode, which reveals the Osaka fork. None of it is trusted by
 * itself. `choose-rules.ts` compares the parts.
 */
import { jsonNumber, type JsonObject, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { parseReport, type Report } from '#ethereum/chain/fork/reported-rules.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { toJsonInteger } from '#base/lib/json-integer.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { rejectionFault } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'

type Client = Pick<ExecutionClient, 'request' | 'connection'>

export interface RulesEvidence {
  /** The latest block. `json` is its JSON-RPC form. */
  readonly head: { readonly number: number; readonly timestamp: number; readonly json: JsonObject }
  /** The result of `eth_config`. Undefined if the node lacks that method, or cannot serve it at its head. */
  readonly report: Report | undefined
  /**
   * The node's config, from `admin_nodeInfo` or `debug_chainConfig`. Neither has a specification, so it may
   * be incomplete.
   */
  readonly ownConfig: JsonObject | undefined
  /** Returns whether the EVM has CLZ (Osaka, EIP-7939) at `head`, or undefined if calls fail there. */
  hasClz(): Promise<boolean | undefined>
  /** Returns false if the latest block is sealed by an authority, or has another chain's system transaction. */
  hasEthereumBlocks(): Promise<boolean>
}

/** Bytecode that returns CLZ(1), and the same code with ISZERO, which every fork has. */
const COUNT_ZEROS = '0x60011e60005260206000f3'
const IS_ZERO = '0x60011560005260206000f3'
/** The length of `0x` plus Ethereum's maximum of 32 bytes of extra data. */
const EXTRA_DIGITS_MAX = 66
const CONFIG_METHODS = ['eth_config', 'admin_nodeInfo', 'debug_chainConfig']
/** A refused method is retried in the next `atOnce` calls, and after that once in `every` calls. */
const RETRIES = { atOnce: 2, every: 64 }
/**
 * A result longer than this is reused like a refusal, because it is costly to fetch. Polygon's config, for
 * example, has the code of every contract that a fork replaces (`blockAlloc`).
 */
const LARGE_CHARACTERS = 8_192

/**
 * Fetches the evidence. Its functions make further calls, and only when they are used.
 *
 * @throws Fault master/client-error, and the errors of ExecutionClient.request
 */
export async function fetchRulesEvidence(client: Client, chainId: bigint): Promise<RulesEvidence> {
  const [block, reported, ownConfig] = await Promise.all([
    objectFrom(client, 'eth_getBlockByNumber', ['latest', false]),
    objectFrom(client, 'eth_config'),
    fetchOwnConfig(client, chainId),
  ])
  const head = pointOf(block)
  if (head === undefined) throw new Fault('master/client-error', 'the node returned no latest block')

  let probe: Promise<boolean | undefined> | undefined
  return {
    head,
    report: unlessMalformed(() => parseReport(reported)),
    ownConfig,
    hasClz: () => (probe ??= probeClz(client, head.number)),
    async hasEthereumBlocks() {
      const { extraData, difficulty, transactions } = head.json

      // Recognise a block that an authority has sealed by its difficulty, and by extra data that is too long
      // for Ethereum because it holds the signature.
      if (String(extraData).length > EXTRA_DIGITS_MAX && Number(difficulty) > 0) return false
      if (!Array.isArray(transactions) || transactions.length === 0) return true

      const full = await objectFrom(client, 'eth_getBlockByHash', [head.json['hash'], true])
      if (full === undefined) throw new Fault('master/client-error', 'the node has dropped its latest block')
      return !systemTypeOf(Number((full['transactions'] as JsonObject[] | undefined)?.[0]?.['type']))
    },
  }
}

/**
 * Fetches the number and timestamp of a block, or undefined if the node does not have it.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function fetchPoint(client: Client, number: number): Promise<RulesEvidence['head'] | undefined> {
  return pointOf(await objectFrom(client, 'eth_getBlockByNumber', [`0x${number.toString(16)}`, false]))
}

function pointOf(block: unknown): RulesEvidence['head'] | undefined {
  return unlessMalformed(() => {
    const json = jsonObject(block, 'block')
    return {
      json,
      number: jsonNumber(json['number'], 'number'),
      timestamp: jsonNumber(json['timestamp'], 'timestamp'),
    }
  })
}

/**
 * Wraps the connection to a node whose evidence is fetched for every block. If the node keeps refusing one of
 * `CONFIG_METHODS`, or its result is large, the last response is usually returned without a call (see
 * `RETRIES`). That response is forgotten when the node reconnects, as it does after an upgrade.
 */
export function reuseConfigResponses(client: Client): Client {
  const responses = new Map<string, { outcome: RpcOutcome; connection: number | undefined; calls: number }>()

  return {
    async request(method, params) {
      if (!CONFIG_METHODS.includes(method)) return client.request(method, params)

      const connection = client.connection?.().id
      if (responses.get(method)?.connection !== connection) responses.delete(method)
      const known = responses.get(method)
      if (known !== undefined) {
        known.calls++
        const isRetryDue = known.calls <= RETRIES.atOnce || known.calls % RETRIES.every === 0
        if (!isRetryDue) return known.outcome
      }

      const outcome = await client.request(method, params)
      const result = 'result' in outcome ? (outcome.result ?? undefined) : undefined
      if (result !== undefined && JSON.stringify(result).length <= LARGE_CHARACTERS) {
        responses.delete(method)
        return outcome
      }

      // Count from zero when a result follows an error or the reverse, so that one failure does not hide a result for long.
      const isResult = 'result' in outcome
      const wasResult = known !== undefined && 'result' in known.outcome
      const calls = known !== undefined && wasResult === isResult ? known.calls : 0
      responses.set(method, { outcome, connection, calls })
      return outcome
    },
  }
}

/** Returns the result of `read`, or undefined if it throws Fault chain/malformed. */
export function unlessMalformed<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (faultCode(error) !== 'chain/malformed') throw error
    return undefined
  }
}

/**
 * Fetches the node's config from `admin_nodeInfo` or else `debug_chainConfig`, and accepts it only if it has
 * the right chain ID. Nethermind's config may have no ID, and reth's may have the ID 1 on another chain.
 */
async function fetchOwnConfig(client: Client, chainId: bigint): Promise<JsonObject | undefined> {
  const ofChain = (value: unknown): JsonObject | undefined => {
    const config = asObject(value)
    // Compare the IDs as numbers and restore the exact one, because a JSON number beyond 2^53 has lost
    // digits.
    return Number(config?.['chainId']) === Number(chainId)
      ? { ...config, chainId: toJsonInteger(chainId) }
      : undefined
  }

  const info = (await objectFrom(client, 'admin_nodeInfo')) as
    | { protocols?: { eth?: { config?: unknown } } }
    | undefined
  return ofChain(info?.protocols?.eth?.config) ?? ofChain(await objectFrom(client, 'debug_chainConfig'))
}

/**
 * Returns whether the node's EVM has CLZ at a block, or undefined if calls fail there. Nodes word an invalid
 * opcode differently, so a failure counts only if it repeats and the same call succeeds without CLZ.
 *
 * @throws Fault master/client-error if the node has dropped the block or timed out
 */
async function probeClz(client: Client, number: number): Promise<boolean | undefined> {
  const returns = async (data: string, expected: number): Promise<boolean> => {
    const outcome = await client.request('eth_call', [{ data }, `0x${number.toString(16)}`])
    if ('result' in outcome) return typeof outcome.result === 'string' && Number(outcome.result) === expected

    const kind = classifyError(outcome.error)
    if (kind === 'unknownBlock' || kind === 'timeout') throw rejectionFault('eth_call', outcome.error)
    return false
  }

  if (await returns(COUNT_ZEROS, 255)) return true
  return (await returns(IS_ZERO, 0)) ? returns(COUNT_ZEROS, 255) : undefined
}

async function objectFrom(client: Client, method: string, params: readonly unknown[] = []) {
  const outcome = await client.request(method, params)
  return 'error' in outcome ? undefined : asObject(outcome.result)
}

function asObject(value: unknown): JsonObject | undefined {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? (value as JsonObject)
    : undefined
}
