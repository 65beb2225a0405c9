/** A chain in virtual time, whose node is Drover's own EVM with the differences that a test gives it. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type CallOutcome, createCallRunner } from '#ethereum/evm/call/call.ts'
import { estimateGas } from '#ethereum/evm/call/estimate-gas.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { assemble, hexOf } from '#ethereum/evm/portable/assemble.ts'
import { blockProbe } from '#ethereum/evm/portable/probe.ts'
import { createWorld } from '#ethereum/evm/testing/world.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { complete } from '#base/lib/steps.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { NodeCall } from '#master/forwarding/portable/node-checks.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import { createEvm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type CallOptions, type Served, startMembers } from './members.ts'

export type Call = Record<string, unknown>

/** Slot 1 of each contract has the value 7, unless it has `storage`. */
export type Accounts = Record<
  Hex,
  {
    readonly source?: string
    readonly nonce?: number
    readonly balance?: bigint
    readonly storage?: Readonly<Record<string, string>>
  }
>

export interface NodeOptions {
  readonly fork?: Fork
  readonly gasCap?: bigint
  /** What the node's EVM sees in place of the header's values and the fork's prices. */
  readonly own?: Partial<EvmEnvironment>
}

/** A request to the node. */
export interface Received {
  readonly method: string
  readonly call: Call
  readonly blockNumber: number
  readonly isProbe: boolean
  /** The index of the master whose node gets it. */
  readonly master: number
}

export const word = (value: number): Hex => `0x${hexOf(value)}`
export const refusal = (message: string): RpcOutcome => ({ error: { code: -32000, message } })

/** Starts two masters and two replicas beside such a node, and waits for their first reports. */
export async function startChain(
  t: TestContext,
  accounts: Accounts,
  { fork = 'osaka', gasCap = 50_000_000n, own = {} }: NodeOptions = {},
) {
  const world = createWorld({}, fork)
  for (const [address, { source, nonce = 1, balance = 5n, storage }] of Object.entries(accounts)) {
    const code = fromHex(source === undefined ? '0x' : assemble(source))
    const codeHash = keccak256(code)
    world.view.accounts.set(address, { nonce: BigInt(nonce), balance, codeHash })
    world.view.codes.set(toHex(codeHash), code)
    const slots = Object.entries(storage ?? { [word(1)]: word(7) })
    world.view.slots.set(address, new Map(slots.map(([slot, value]) => [slot, fromHex(value)])))
  }

  const runner = createCallRunner(createEvm())
  const execute = (method: string, json: unknown, header: Header, overrides: object = {}): RpcOutcome => {
    const environment = { ...environmentOf(header, world.rules, 'call'), ...own }
    const state = overrideState(world.view, stateOverrides({ ...overrides, ...chain.native }, 2), environment)
    assert.ok(!('kind' in state))

    const context = { ...world, ...state, header, environment, gasMax: gasCap, pace: unpaced }
    if (method === 'eth_call') return outcomeOf(runner.call(callObject(json, 0), context))

    const estimate = complete(estimateGas(runner, callObject(json, 0), context))
    if (estimate.kind === 'estimated') return { result: `0x${estimate.gas.toString(16)}` }
    return estimate.kind === 'failed' ? outcomeOf(estimate.outcome) : refusal('failed')
  }

  const chain = {
    headers: [{ ...world.header, beneficiary: fromHex(`0x${'c01b'.repeat(10)}`) }] as Header[],
    view: world.view,
    received: [] as Received[],
    /** Overrides that the node applies to every call, after the caller's. They play native code. */
    native: {} as Record<Hex, { readonly code: Hex }>,
    change: (_request: Received, outcome: RpcOutcome): RpcOutcome | Promise<RpcOutcome> => outcome,
    async call([method, params]: Parameters<NodeCall>, master: number) {
      const [call, { blockHash }, overrides] = params as [Call, { blockHash: Hex }, object?]
      const header = chain.headers.find(({ hash }) => hash === blockHash)
      if (header === undefined) return refusal('header for hash not found')

      const isProbe = probeCalls.has(JSON.stringify(call))
      const request = { method, call, blockNumber: header.number, isProbe, master }
      chain.received.push(request)
      return chain.change(request, execute(method, call, header, overrides))
    },
  }
  const head = (): Header => chain.headers.at(-1) as Header

  /** Adds a block that the masters do not notice yet. */
  const addBlock = (seconds = 2): Header => {
    const { hash: parentHash, number, timestamp } = head()
    world.view.hashes.set(number, parentHash)
    const child = { parentHash, number: number + 1, timestamp: timestamp + seconds, hash: word(number + 1) }
    chain.headers.push({ ...head(), ...child } as Header)
    return head()
  }

  const clock = createVirtualClock()
  const members = startMembers(chain, clock)
  t.after(() => members[Symbol.asyncDispose]())
  await clock.advance(1_500)

  /** Sends a call as a caller would, and advances the clock until it has been served or forwarded. */
  const sendTo =
    (replica: 0 | 1) =>
    async (json: object, options?: CallOptions): Promise<Served> => {
      let served: Served | undefined
      const sending = members.replicas[replica].send(json, options).then((one) => (served = one))
      for (await clock.advance(0); served === undefined;) await clock.advance(10)
      return sending
    }

  return {
    ...members,
    chain,
    clock,
    head,
    serve: members.replicas[0].serve,
    send: sendTo(0),
    sendToOther: sendTo(1),
    /** Returns the node's own response, in the form of a served one. */
    truth(call: Call, { method = 'call', overrides }: CallOptions = {}): string {
      const outcome = execute(method === 'call' ? 'eth_call' : 'eth_estimateGas', call, head(), overrides)
      if ('result' in outcome) return String(outcome.result)
      return outcome.error.code === 3 ? `revert ${outcome.error.data as string}` : 'error'
    },
    /** Returns the number of requests to the nodes so far, without the probes and the samples. */
    confirmations: (): number =>
      chain.received.filter(({ isProbe }) => !isProbe).length -
      members.masters.reduce((sum, master) => sum + master.summary().samples, 0),
    addBlock,
    async mine(): Promise<void> {
      addBlock()
      for (const master of members.masters) master.probeHead()
      await clock.advance(1_000)
    },
  }
}

const { programs, short, estimates } = blockProbe()
const probeCalls = new Set(
  [...programs, ...short.programs, ...Object.values(estimates)].map(({ call }) => JSON.stringify(call)),
)

function outcomeOf(outcome: CallOutcome): RpcOutcome {
  if (outcome.kind === 'returned') return { result: toHex(outcome.output) }
  if (outcome.kind !== 'reverted') return refusal('failed')
  return { error: { code: 3, message: 'execution reverted', data: toHex(outcome.output) } }
}
