/** Decides whether a replica's replacement could lose history, from what the other members and the snapshot have. */
import type { Offer } from './sources.ts'

/** A replica may lack the state of the feed's start block, whose body only a node has. */
const SLACK_BLOCKS = 1

/**
 * Returns the only source of the oldest history that the replica lacks. Returns undefined if it lacks none that a source
 * has, or if several have it.
 *
 * @param range.wantedFrom the start of the replica's own window
 */
export function soleHolder<T extends Pick<Offer, 'from'>>(
  offers: readonly T[],
  { servedFrom, wantedFrom }: { readonly servedFrom: number; readonly wantedFrom: number },
): T | undefined {
  const oldest = Math.max(wantedFrom, Math.min(...offers.map(({ from }) => from))) + SLACK_BLOCKS
  const holders = offers.filter(({ from }) => from <= oldest)
  return servedFrom > oldest && holders.length === 1 ? holders[0] : undefined
}
