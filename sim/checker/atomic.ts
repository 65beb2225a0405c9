/**
 * Checker for P8 (atomic): every result in a batch response must be read at the block named in the response
 * headers, and the reported safe and finalized blocks must be on that block's chain.
 */
import { resolveSelector } from '#sim/expected/state-query.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export function createAtomicChecker({ world }: CheckerDeps): Checker {
  return {
    onResponse({ exchange, items, block }) {
      const fail = (what: string): void =>
        world.violate(
          'P8',
          `${exchange.user} received a batch response at block ${block.number} ${block.hash} in which ${what}`,
        )
      for (const [i, query] of exchange.queries.entries()) {
        const item = items[i]
        if (item === undefined || 'error' in item || item.result === null) continue
        if (query.kind === 'blockNumber' && Number(item.result) !== block.number)
          fail(`eth_blockNumber is ${Number(item.result)}`)
        if (query.kind !== 'latest' && query.kind !== 'blockTag') continue
        const { number, hash } = item.result as { number: string; hash: string }
        if (query.kind === 'latest' && hash !== block.hash) fail(`latest is block ${Number(number)} ${hash}`)
        if (query.kind === 'blockTag' && resolveSelector({ hash }, block) === undefined)
          fail(`${query.tag} is block ${Number(number)} ${hash}, which is not on its chain`)
      }
    },
  }
}
