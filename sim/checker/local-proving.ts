/**
 * Checker for masters with a local store:
 * - P5: a master whose proven store has the end of the feed never skips the feed ahead.
 * - A store is deleted only after a fault has hit it. Refilling one takes days on mainnet.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { ancestorAt } from '#sim/client/consensus.ts'
import { type LocalStoreDisk, readLocalStore } from '#sim/cluster/local-store.ts'
import { withView } from '#store/store.ts'
import type { Checker, CheckerDeps } from './checker.ts'

export function createLocalProvingChecker(
  { world, consensus, cluster }: CheckerDeps,
  { canHeal }: { readonly canHeal: boolean },
): Checker & { blocks(): number } {
  let blocks = 0
  const couldContinue = (local: LocalStoreDisk, { number, hash }: BlockRef): boolean => {
    const store = readLocalStore(local)
    const { head } = consensus.canonical()
    // A trie has no state from before its build, to which a feed that has lost its tail may have gone back.
    const provenFrom = store && withView(store, (storeView) => storeView.proofsFrom())
    if (canHeal) return store?.keepsTrie() === true && !(cluster.losesPower && (provenFrom ?? 0) > number)
    // Unless the node serves snap/1, a store is of no use for a block that cannot be executed.
    if (ancestorAt(head, number + 1)?.forked !== undefined) return false
    const isCanonical = ancestorAt(head, number)?.hash === hash
    return isCanonical && !!store?.keepsTrie() && withView(store, ({ hashAt }) => hashAt(number) === hash)
  }
  for (const { process, local } of cluster.masters) {
    if (local === undefined) continue
    local.onRemove = () => {
      if (!local.wasHit) world.violate('live', `${process.name} deleted a healthy local store`)
    }
    local.onAppend = (records) => {
      for (const { body } of records.map((bytes) => decodeRecord(bytes)))
        if (body.kind === 'rebase' && couldContinue(local, body.after))
          world.violate(
            'P5',
            `${process.name} skipped the feed ahead, although its store has block ${body.after.number}`,
          )
    }
  }
  return {
    onFrame({ master, frame }) {
      if (master.local !== undefined && frame.source === 'execute') blocks++
    },
    blocks: () => blocks,
  }
}
