/** Describes what a master's local store costs and saves (docs/concepts/guarantees.md#what-is-verified). */
import { canStart, type ClientProfile } from '#master/profile/profile.ts'
import type { Finding } from '#master/profile/findings.ts'
import { estimateStore, STORE_BYTES_PER_LEAF } from '#store/size-estimate.ts'

/**
 * The seconds needed to copy a million accounts and slots and to build their trie. `byDefault` applies with
 * the default `--sync-duty-cycle`, which makes that work pause regularly, and `fastest` with a duty cycle of
 * 100 %.
 */
const SECONDS_PER_MILLION = { byDefault: 85, fastest: 16 }

/**
 * Returns the finding on proving blocks on a local store. A master works without one, so the status is always
 * `ok`.
 */
export function describeLocalProving(
  genesisHash: string,
  profile: ClientProfile,
  { hasRules }: { readonly hasRules: boolean },
): Finding {
  const cost = describeCost(genesisHash)
  const gain = describeGain(profile, hasRules)
  const text = `if replicas have the full state and the disk has room, each master with --local-proving auto (the default) copies it and builds its trie, which takes about ${cost}. ${gain}`
  return { topic: 'local proving', status: 'ok', text }
}

/** Describes the disk space and time that a local store takes: in total if the state's size is known, else as a rate. */
function describeCost(genesisHash: string): string {
  const estimate = estimateStore(genesisHash)
  const { byDefault, fastest } = SECONDS_PER_MILLION
  if (estimate.leaves === 0)
    return `${STORE_BYTES_PER_LEAF} MB of disk and ${byDefault} s (${fastest} s with --sync-duty-cycle 100) per million accounts and slots`

  const hours = (seconds: number): number => Math.round((seconds * estimate.leaves) / 1e6 / 3_600)
  return `${Math.round(estimate.bytes / 1e9)} GB of disk and ${hours(byDefault)} hours (${hours(fastest)} with --sync-duty-cycle 100)`
}

/** Describes what a master gains from a local store beside this node. */
function describeGain(profile: ClientProfile, hasRules: boolean): string {
  if (!hasRules)
    return 'Without rules it cannot execute blocks on that copy. It proves there the changes that a node lists, as reth does, which spares the node a witness, and uses it to heal a gap in the feed'

  // `canStart` is true if a master can also start beside this node without a store, from witnesses or proofs.
  if (canStart(profile))
    return 'It then needs no witnesses or proofs, so new heads arrive sooner, and the node saves the work of about two imports per block'
  return 'It can then follow this node as it is, but only on a feed that another master has started'
}
