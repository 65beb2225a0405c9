/** The masters' and replicas' parts of portable calls, connected in one thread to a function that plays the node. */
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { PORTABLE_METHODS } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Fields } from '#base/io/logger.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { alwaysWarm } from '#base/io/storage/page-cache.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { complete } from '#base/lib/steps.ts'
import { type NodeCall, PortableCalls, type PortableDeps } from '#master/forwarding/portable-calls.ts'
import { portableCall } from '#replica/rpc/methods/portable-call.ts'
import { Confirmer } from '#replica/rpc/portable/confirmer.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import { ForwardRequired, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'

/** The output, or `revert` and its data, or else the reason for which the call was forwarded. */
export type Served = `0x${string}` | `revert ${string}` | ForwardReason

export interface Chain {
  /** The head. */
  header: Header
  readonly view: StateView
  /** Makes an `eth_call` at a master's node. */
  call(params: readonly unknown[], master: number): ReturnType<NodeCall>
}

/** Starts two masters and two replicas. */
export function startMembers(chain: Chain, clock: Clock) {
  const scope = openScope('members')
  const prng = createPrng('samples')
  /** What a test may change. */
  const node = {
    version: 'node/1',
    forks: [] as { key: string; at: number }[],
    isEnabled: true,
    isBusy: false,
    /** The address of a master that does not respond. */
    silent: '',
  }
  const conditions = new Map<string, Fields | undefined>()
  const masters = [0, 1].map((index) => {
    const status = {
      get clientChain() {
        return { blocks: [chain.header as BlockRef] }
      },
      get profile() {
        return node
      },
      rules: {},
      forks: () => node.forks,
      setCondition(code: string, isActive: boolean, fields?: Fields) {
        if (isActive) conditions.set(`${index} ${code}`, fields)
        else conditions.delete(`${index} ${code}`)
      },
    }
    return new PortableCalls({
      call: (params) => chain.call(params, index),
      status: (() => status) as unknown as PortableDeps['status'],
      isBusy: () => node.isBusy,
      isEnabled: () => node.isEnabled,
      connectionId: () => 1,
      clock,
      random: createRandom(),
      metrics: { portableChecks: { add() {} } },
    })
  })
  const overLink = <T>(value: T): T => JSON.parse(JSON.stringify(value))
  const replicas = [0, 1].map(() => {
    const confirmer = new Confirmer({
      masters: () => ['0', '1'],
      connect: (address) => async (method, params) => {
        if (address === node.silent) return undefined
        const [master, request] = [masters[Number(address)] as PortableCalls, overLink(params[0]) as never]
        return overLink(
          await (method === PORTABLE_METHODS.check ? master.check(request) : master.report(request)),
        )
      },
      clock,
      scope,
    })
    /** Starts a thread, and returns its handler of `eth_call`. */
    const addThread = () => {
      const [own, main] = mailboxPair<ChannelMessage>()
      const evidence = new Evidence(own, { clock, random: { ...createRandom(), unit: () => prng.unit() } })
      confirmer.addThread(main)
      return (
        json: object,
        {
          callerKey = 1,
          header = chain.header,
          view = chain.view,
          pageCache = alwaysWarm(),
          pace = unpaced,
        } = {},
      ): Served => {
        const context = {
          evidence,
          callerKey,
          storeView: { pageCache },
          head: { head: chain.header },
          settings: DEFAULT_SETTINGS,
          pace,
        } as unknown as RpcContext
        const request = { json, call: callObject(json, 0), hasOverrides: false }
        try {
          const { outcome } = complete(portableCall(request, { view, header }, context))
          return typeof outcome === 'string' ? outcome : `revert ${outcome.data as string}`
        } catch (error) {
          if (error instanceof ForwardRequired) return error.fallback.reason ?? 'other'
          throw error
        }
      }
    }
    return { serve: addThread(), addThread }
  })
  type Pair<T extends readonly unknown[]> = [T[number], T[number]]
  return {
    node,
    conditions,
    masters: masters as Pair<typeof masters>,
    replicas: replicas as Pair<typeof replicas>,
    [Symbol.asyncDispose]: () => scope.close(),
  }
}
