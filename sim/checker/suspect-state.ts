/**
 * Checker for P2 (proven) with a dishonest master. Its frames may win, so replicas may hold the forged account. But once
 * a gateway knows that the masters differ, it never serves that account, and no store with a trie ever holds it. When the
 * cluster has healed, every member reports the mismatch, and the gateways serve the true balance.
 */
import { collectBody } from '#base/io/net/http.ts'
import { fromUtf8, toHex, utf8 } from '#base/lib/bytes.ts'
import type { Gateway } from '#gateway/gateway.ts'
import { FORGED_ADDRESS, firstForgedBlock } from '#sim/fault/dishonest-master.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import type { Checker, CheckerDeps } from './checker.ts'

const READ = { jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params: [toHex(FORGED_ADDRESS), 'latest'] }

export function createSuspectStateChecker({ world, cluster, consensus }: CheckerDeps): Checker {
  const fail = (what: string): void => world.violate('P2', what)
  let hasServedTruth = false
  let isReading = false
  const membersOf = (gateway: Gateway | undefined) => {
    const { masters = [], replicas = [] } = gateway?.status() ?? {}
    return [...masters, ...replicas]
  }
  const reports = ({ conditions }: { readonly conditions?: readonly string[] | undefined }): boolean =>
    conditions?.includes('feed/masters-differ') === true
  const unfinished = (): string | undefined => {
    // Reorgs can keep the chain below the first forged block, and then no master need differ.
    if (consensus.canonical().head.number < (cluster.dishonesty?.from ?? 0)) return undefined
    const unaware = membersOf(cluster.runningGateway(0)).find((member) => !reports(member))
    if (unaware !== undefined) return `${unaware.address} does not report that the masters differ`
    return hasServedTruth ? undefined : 'no gateway has served the true balance of the forged account'
  }
  let reader: Gateway | undefined
  return {
    onSample() {
      const gateway = cluster.gateways[0]?.isPaused() ? undefined : cluster.runningGateway(0)
      if (gateway === undefined || (isReading && gateway === reader)) return
      // Reads from before the mismatch put the forged balance into the gateway's cache.
      const isKnown = membersOf(gateway).some(reports)
      ;[isReading, reader] = [true, gateway]
      void readBalance(gateway).then((balance) => {
        if (gateway === reader) isReading = false
        if (!isKnown || balance === undefined) return
        if (balance === '0x0') hasServedTruth = true
        else fail(`a gateway served the forged balance ${balance} although the masters differ`)
      })
    },
    pendingWork: unfinished,
    onEnd() {
      const missing = unfinished()
      if (missing !== undefined) fail(missing)
      for (const { process, local } of cluster.masters) {
        const store = local?.files && openStore(local.files.store.kv, { compress: noCompression })
        if (store?.identity() === undefined || cluster.isAttached) continue
        const number = withView(store, firstForgedBlock)
        if (number !== undefined) fail(`the trie of ${process.name} has a forged account at block ${number}`)
      }
    },
  }
}

/** Resolves with undefined if the gateway returns an error. */
async function readBalance(gateway: Gateway): Promise<string | undefined> {
  const response = await gateway.handle({
    method: 'POST',
    target: '/',
    headers: { 'content-type': 'application/json' },
    body: utf8(JSON.stringify(READ)),
    remote: 'probe',
    signal: new AbortController().signal,
  })
  return response.status === 200 ? JSON.parse(fromUtf8(await collectBody(response))).result : undefined
}
