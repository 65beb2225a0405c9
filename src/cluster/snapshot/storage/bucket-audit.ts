/**
 * Finds the settings of a bucket that do not suit snapshots. A new snapshot reuses the chunks of old ones, so a
 * rule that acts on old objects also breaks the newest snapshot. A versioned bucket keeps what a prune deletes.
 */
import type { LifecycleRule } from '@aws-sdk/client-s3'
import type { ObjectInfo, StorageWarning } from '#base/io/storage/object-store.ts'

/** The storage classes whose objects must be restored before a read. `GLACIER_IR` is not one of them. */
export const ARCHIVE_CLASSES: ReadonlySet<string | undefined> = new Set(['GLACIER', 'DEEP_ARCHIVE'])

const EXEMPT =
  "exempt this location from the bucket's lifecycle rules, because new snapshots reuse old chunks"

export interface BucketFacts {
  /** The prefix of all keys of the snapshots. */
  readonly prefix: string
  /** The bucket's lifecycle rules, or undefined if they cannot be read. */
  readonly rules: readonly LifecycleRule[] | undefined
  /** Some or all of the chunks. */
  readonly chunks: readonly ObjectInfo[]
  /** The header `x-amz-expiration` of a write, and whether a deletion has left a delete marker. */
  readonly probe: { readonly expiration: string | undefined; readonly isVersioned: boolean } | undefined
}

/** Returns a warning for each way in which a bucket would lose chunks, or keep deleted ones. */
export function auditBucket({ prefix, rules, chunks, probe }: BucketFacts): StorageWarning[] {
  const warnings: StorageWarning[] = []
  const active = rules?.filter((rule) => appliesTo(rule, prefix)) ?? []

  for (const { ID = '', Expiration, Transitions = [] } of active) {
    if (Expiration?.Days || Expiration?.Date)
      warnings.push({ text: `the lifecycle rule "${ID}" deletes objects by age`, remedy: EXEMPT })
    if (Transitions.some(({ StorageClass }) => ARCHIVE_CLASSES.has(StorageClass)))
      warnings.push({ text: `the lifecycle rule "${ID}" archives objects by age`, remedy: EXEMPT })
  }

  if (rules === undefined && probe?.expiration)
    warnings.push({ text: `a new chunk would expire: ${probe.expiration}`, remedy: EXEMPT })
  if (chunks.some(({ isArchived }) => isArchived))
    warnings.push({ text: 'some chunks are archived, so their snapshots cannot be restored', remedy: EXEMPT })

  const expiresVersions = active.some(
    (rule) => rule.NoncurrentVersionExpiration !== undefined && `${prefix}chunks/`.startsWith(prefixOf(rule)),
  )
  if (probe?.isVersioned && !expiresVersions)
    warnings.push({
      text: 'the bucket is versioned, so pruning frees no space',
      remedy: `add a lifecycle rule that expires noncurrent versions${rules ? '' : ', and allow s3:GetLifecycleConfiguration'}`,
    })
  return warnings
}

/** Checks whether a rule acts on any key with this prefix. Drover sets no tags, so a rule with a tag does not. */
function appliesTo(rule: LifecycleRule, prefix: string): boolean {
  const { Status, Filter } = rule
  const needsTag = Boolean(Filter?.Tag?.Key || Filter?.And?.Tags?.length)
  const overlaps = ['chunks/', 'manifests/', 'trials/'].some(
    (folder) => (prefix + folder).startsWith(prefixOf(rule)) || prefixOf(rule).startsWith(prefix + folder),
  )
  return Status === 'Enabled' && !needsTag && overlaps
}

function prefixOf({ Filter, Prefix }: LifecycleRule): string {
  return Filter?.And?.Prefix ?? Filter?.Prefix ?? Prefix ?? ''
}
