/**
 * Replays the exchanges that were recorded from a real reth (the `reth` suite of outside data).
 *
 * The recording is a series of steps, each one forkchoice update. A call gets the last response recorded for it up
 * to the current step. A few more responses follow exactly from recorded ones, and `#derive` lists them. Any other
 * call is a gap in the data and not an answer of reth, so it is noted in `gaps`, which a test must check.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import '#test/support/wasm.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { answerProbe, isProbeRequest } from '#master/testing/answer-probe.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { testData } from '#test/support/prerequisites.ts'
import {
  type Call,
  type Connection,
  type Reply,
  type RpcServer,
  startRpcServer,
} from '#test/support/rpc-server.ts'
import { blockUseOf, isHash } from './block-use.ts'
import { failure, PROFILES } from './profiles.ts'

/** reth on default flags: by its socket, or by `--http`. */
export type Via = 'ipc' | 'http'

export interface Step {
  readonly step: number
  readonly head: { readonly number: number; readonly hash: string }
  readonly finalized?: string
  /** The blocks that this step took off the chain. */
  readonly dropped?: readonly string[]
}

type Line =
  | Step
  | { readonly step: number; readonly via: string; readonly request: Call; readonly response: Reply }
  | {
      readonly step: number
      readonly via: string
      readonly subscription: string
      readonly notification: object
    }

const ZERO_ADDRESS = `0x${'00'.repeat(20)}`
const EMPTY_CODE_HASH = '0xc5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470'

export class RethReplay {
  readonly steps: readonly Step[]
  /** The calls that could not be answered, as text. */
  readonly gaps = new Set<string>()
  readonly #via: Via
  readonly #lines: readonly Line[]
  readonly #responses = new Map<string, Reply>()
  /** The last result of each call, even if it has been refused since. */
  readonly #lastResults = new Map<string, unknown>()
  readonly #namespaces: readonly string[]
  readonly #methodNotFound: Reply
  readonly #subscribers = new Set<Connection>()
  #step = -1

  /** Loads the recording, and enters step 0. */
  constructor(via: Via) {
    const text = gunzipSync(readFileSync(join(testData('reth'), 'exchanges.jsonl.gz'))).toString()
    const lines = text
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as Line)
    this.#via = via
    const exchanges = lines.filter((line) => 'request' in line)
    const first = (by: Via, method: string): Reply =>
      exchanges.find((line) => line.via === by && line.request.method === method)?.response ??
      assert.fail(`${method} is not recorded`)
    this.#methodNotFound = first('http', 'rpc_modules')
    this.#namespaces =
      via === 'http' ? ['eth', 'net', 'web3'] : Object.keys(first('ipc', 'rpc_modules').result as object)
    // Both are the same node, so the socket's eth_ responses also hold for HTTP, which cannot subscribe.
    const isShared = (line: Line): boolean =>
      'request' in line && line.via === 'ipc' && /^eth_(?!subscribe)/.test(line.request.method)
    this.#lines = lines.filter((line) => ('via' in line && line.via === via) || isShared(line))
    this.steps = lines.filter((line) => 'head' in line)
    this.advance()
  }

  listen(): Promise<RpcServer> {
    return startRpcServer(this.#via, (call, connection) => {
      const reply = this.recorded(call) ?? this.#derive(call)
      if (connection && call.method === 'eth_subscribe' && call.params[0] === 'newHeads')
        this.#subscribers.add(connection)
      if (reply !== undefined) return reply
      this.gaps.add(`${call.method} ${JSON.stringify(call.params)}`)
      return failure(-32099, `${call.method} is not in the recording`)
    })
  }

  /** Enters the next step, and sends its `newHeads` notifications. */
  advance(): Step {
    const step = this.steps[++this.#step] ?? assert.fail('the recording has no more steps')
    const lines = this.#lines.filter((line) => line.step === step.step)
    for (const line of lines) {
      if (!('request' in line)) continue
      this.#responses.set(keyOf(line.request), line.response)
      if (line.response.result) this.#lastResults.set(keyOf(line.request), line.response.result)
    }
    for (const line of lines)
      if ('notification' in line && line.subscription === 'newHeads')
        for (const subscriber of this.#subscribers) subscriber.send(line.notification)
    return step
  }

  /** Returns reth's response to exactly this call at the current step, if it was recorded. */
  recorded(call: Call): Reply | undefined {
    return this.#responses.get(keyOf(call))
  }

  /** Returns the notifications of a subscription, from all steps. */
  notificationsOf(subscription: string): object[] {
    return this.#lines.flatMap((line) =>
      'notification' in line && line.subscription === subscription ? [line.notification] : [],
    )
  }

  /** Returns the hashes of the current chain, indexed by number. */
  chain(): string[] {
    const hashes: string[] = []
    let { number, hash } = (this.steps[this.#step] as Step).head
    for (; number >= 0; number--) {
      hashes[number] = hash
      const block = this.recorded({ method: 'eth_getBlockByHash', params: [hash, false] })
      hash = ((block?.result ?? assert.fail(`block ${hash} is not recorded`)) as { parentHash: string })
        .parentHash
    }
    return hashes
  }

  #derive(call: Call): Reply | undefined {
    const { method, params } = call
    // A namespace is on or off as a whole, and reth's refusal does not name the method.
    if (!this.#namespaces.includes(method.split('_')[0] ?? '')) return this.#methodNotFound
    if (PROFILES.reth.missing.includes(method)) return this.#methodNotFound
    const use = blockUseOf(call)
    // A number or tag stands for a block's hash, and a hash may be given with or without an EIP-1898 object.
    const hash = use && (isHash(use.block) ? use.block : this.#hashOf(use.block))
    if (use === undefined || hash === undefined) return undefined
    // The recording is older than the probe of the node's EVM, so Drover's own answers it.
    if (isProbeRequest(method, params)) {
      const header = headerFromJson(
        this.recorded({ method: 'eth_getBlockByHash', params: [hash, false] })?.result,
      )
      const { config } = parseGenesis(readFileSync(join(testData('reth'), 'genesis.json'), 'utf8'))
      return {
        result: answerProbe(method, params, {
          header,
          rules: config.rulesAt(header.number, header.timestamp),
        }),
      }
    }
    for (const selector of [hash, { blockHash: hash }]) {
      const byHash = {
        method: method.replace('ByNumber', 'ByHash'),
        params: params.with(use.index, selector),
      }
      if (this.recorded(byHash) !== undefined) return this.recorded(byHash)
    }
    const proofOf = (address: unknown): Call => ({
      method: 'eth_getProof',
      params: [address, [], { blockHash: hash }],
    })
    // reth checks the block against its proof window before it looks at the account.
    const proof = this.recorded(proofOf(ZERO_ADDRESS))
    if (method === 'eth_getProof') return proof?.error && proof
    // This archive node keeps the state of every canonical block, so an account stays as it was once proven.
    const proven = this.#lastResults.get(keyOf(proofOf(params[0]))) as Record<string, string> | undefined
    if (proven === undefined || !this.chain().includes(hash)) return undefined
    if (method === 'eth_getCode' && proven['codeHash'] === EMPTY_CODE_HASH) return { result: '0x' }
    return method === 'eth_getBalance' ? { result: proven['balance'] } : undefined
  }

  #hashOf(block: string): string | undefined {
    if (block.startsWith('0x')) return this.chain().find((_, number) => toHex(number) === block)
    const tagged = this.recorded({ method: 'eth_getBlockByNumber', params: [block, false] })
    return (tagged?.result as { hash: string } | null | undefined)?.hash
  }
}

function keyOf({ method, params }: Call): string {
  return `${method} ${JSON.stringify(params).toLowerCase()}`
}
