/** Judges the record of one power cut: no head moved backwards, and no completed work was lost. */
export const TAGS = ['latest', 'safe', 'finalized'] as const
export const STATE_COPIED = 'state sync complete'
export const TRIE_BUILT = 'state trie complete: its root matches the header'
/** What a store committed this long before a cut must be in a checkpoint. */
export const CHECKPOINT_AGE_MS = 15_000

/** The messages that mark completed work, and how long after each a cut may still undo it. */
const GRACE_MS: Readonly<Record<string, number>> = { [STATE_COPIED]: 0, [TRIE_BUILT]: CHECKPOINT_AGE_MS }

export interface LogLine {
  /** Unix time, as are all times here. */
  readonly atMs: number
  readonly member: string
  readonly message: string
}

export interface HeadRead {
  readonly gateway: string
  readonly tag: (typeof TAGS)[number]
  readonly sentMs: number
  readonly doneMs: number
  /** -1 if the gateway said that there is no such block. */
  readonly number: number
}

/** What a cut must not take from the members. */
export interface Inventory {
  /** When each store's file was created, by its path. */
  readonly storesCreatedMs: Readonly<Record<string, number>>
  /** The oldest block whose state a replica has, by its machine. */
  readonly historyFrom: Readonly<Record<string, number>>
}

/** Finds, for each tag, the first read below one that had been answered before it was sent, by any gateway. */
export function findStepsBack(reads: readonly HeadRead[]): string[] {
  return [...Map.groupBy(reads, ({ tag }) => tag)].flatMap(([tag, all]) => {
    for (const read of all) {
      const higher = all.findLast(({ doneMs, number }) => doneMs < read.sentMs && number > read.number)
      if (higher !== undefined)
        return `${tag} fell from ${higher.number} to ${read.number} at ${read.gateway}, at ${timeOfDay(read.doneMs)}`
    }
    return []
  })
}

/** Finds state copies and tries that a member completed both before and after the cut. */
export function findRepeatedWork(lines: readonly LogLine[], cutMs: number): string[] {
  const completed = lines.filter(({ message }) => message in GRACE_MS)
  return [...Map.groupBy(completed, ({ member, message }) => `${member} logged "${message}" again`)]
    .filter(([, all]) => all.some(({ atMs, message }) => atMs < cutMs - (GRACE_MS[message] ?? 0)))
    .filter(([, all]) => all.some(({ atMs }) => atMs > cutMs))
    .map(([violation]) => violation)
}

/** Finds stores that were created anew, and state history that has become shorter. */
export function findLosses(before: Inventory, after: Inventory): string[] {
  return [
    ...Object.entries(before.storesCreatedMs)
      .filter(([path, createdMs]) => after.storesCreatedMs[path] !== createdMs)
      .map(([path]) => `${path} was discarded`),
    ...Object.entries(before.historyFrom)
      .filter(([machine, from]) => !((after.historyFrom[machine] ?? Infinity) <= from))
      .map(
        ([machine, from]) =>
          `the state history on ${machine} starts at ${after.historyFrom[machine]} instead of ${from}`,
      ),
  ]
}

/** Formats a time in UTC, like the logs. */
export const timeOfDay = (atMs: number): string => new Date(atMs).toISOString().slice(11, 23)
