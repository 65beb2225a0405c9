/**
 * Opens or creates the data directory of a control store member. It contains:
 *
 * - the *journal*, Raft's write-ahead log, which gets a random identity when it is created;
 * - the files of a Raft snapshot, and the *manifest* that lists them;
 * - the file `member`, which records the directory's owner, and the journal with which each member was first
 *   seen.
 *
 * A member that returns with a different journal has lost its votes and entries.
 */
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { NO_MEMBERS } from '#cluster/control/raft/membership.ts'
import type { PersistedState } from '#cluster/control/raft/state.ts'
import type { MemberSettings } from '#cluster/control/server/settings.ts'
import type { Manifest, MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import { asJournalFault, type Journal, openJournal } from './journal.ts'
import { damaged, type DiskDeps, readMetadataFile, writeMetadataFile } from './metadata-file.ts'
import { MANIFEST, Snapshots } from './snapshots.ts'
import { SYNCED_END_FILE } from '#base/io/record-log/synced-end.ts'

const MEMBER = 'member'

/** The content of the file `member`. */
export interface Identity {
  readonly id: number
  /**
   * The operator's `--control-id`, if the member has replaced that id with a new one because its files were
   * damaged.
   */
  readonly replaces?: number | undefined
  /**
   * Identity of the store, derived from the initial members. A joining member adopts it from the first member
   * that connects.
   */
  store: string | undefined
  /** The identity of each member's journal when it was first seen, by member id. */
  readonly journals: Record<number, string>
}

export interface DataDir {
  readonly identity: Identity
  readonly journal: Journal
  readonly snapshots: Snapshots
  saveIdentity(): Promise<void>
  /** Reads and checks all files. @throws Fault control/damaged, disk/* */
  verify(pause: () => Promise<void>): Promise<void>
}

/**
 * Opens the data directory, initializing it on first start, and loads the persisted Raft state.
 *
 * @throws Fault options/control, control/damaged, disk/*
 */
export async function openDataDir(
  settings: MemberSettings,
  deps: DiskDeps,
): Promise<{ dataDir: DataDir; stored: PersistedState }> {
  const { id } = settings
  const identity =
    ((await readMetadataFile(MEMBER, deps)) as Identity | undefined) ?? (await initDataDir(settings, deps))
  if (identity.id !== id)
    throw new Fault(
      'options/control',
      `this data directory belongs to member ${identity.id}, not ${id}: check --control-id and --control-datadir`,
    )

  const manifest = (await readMetadataFile(MANIFEST, deps)) as Manifest | undefined
  if (manifest === undefined) throw damaged('the manifest is missing')
  const { journal, hardState, entries } = await openJournal({ ...settings, snapshot: manifest.mark }, deps)

  // Chain the writes of the identity, so that they never overlap.
  let saving = Promise.resolve()
  const saveIdentity = (): Promise<void> => {
    saving = saving.then(() => writeMetadataFile(MEMBER, identity, deps))
    return saving
  }

  // Record this member's journal on the first start. Later, a different identity means that it was lost.
  try {
    identity.journals[id] ??= journal.log.identity()
    if (identity.journals[id] !== journal.log.identity()) throw damaged('the journal is missing')
    await saveIdentity()
  } catch (error) {
    await journal.log.close()
    throw error
  }

  const snapshots = new Snapshots(manifest, settings.chunkBytes, deps)
  const verify: DataDir['verify'] = async (pause) => {
    await journal.log.verify(pause).catch((error: unknown) => Promise.reject(asJournalFault(error)))
    for (const name of [MEMBER, MANIFEST])
      if ((await readMetadataFile(name, deps)) === undefined) throw damaged(`the file "${name}" is missing`)
    await snapshots.verify()
  }

  return {
    dataDir: { identity, journal, snapshots, saveIdentity, verify },
    stored: { hardState, entries, snapshot: manifest.mark },
  }
}

/**
 * Returns the id of the member that owns a data directory, or undefined if it is new. The directory of a member that has
 * never joined a store is reset, because only a new member can create one.
 *
 * @throws Fault control/damaged, disk/*
 */
export async function recoverMemberId(deps: DiskDeps): Promise<number | undefined> {
  const { disk } = deps
  const identity = (await readMetadataFile(MEMBER, deps)) as Identity | undefined
  if (identity === undefined || identity.store !== undefined) return identity?.id

  // The member knows no store's identity. It has still joined one if it has a snapshot, whose index is above
  // 0.
  const manifest = (await readMetadataFile(MANIFEST, deps)) as Manifest | undefined
  if (manifest?.mark.index !== 0) return identity.id

  // Remove the journal first, so that a crash in between leaves a directory that the next start resets again.
  await removeJournal(deps)
  await disk.remove(MEMBER)
  return undefined
}

/**
 * Returns the id of the member that has replaced member `id` in this directory, if any.
 *
 * @throws Fault control/damaged
 */
export async function findReplacement(id: number, deps: DiskDeps): Promise<number | undefined> {
  const identity = (await readMetadataFile(MEMBER, deps)) as Identity | undefined
  return identity?.replaces === id ? identity.id : undefined
}

/**
 * Turns a damaged directory into that of a new member, which has yet to be added to the store. The old id
 * must not vote again, because it may have lost votes and entries.
 *
 * The file `member` is emptied first and written last, so that a crash in between leaves a directory that is
 * still recognized as damaged.
 *
 * @throws Fault disk/*
 */
export async function resetDataDir(member: Pick<Identity, 'id' | 'replaces'>, deps: DiskDeps): Promise<void> {
  await deps.disk.replace(MEMBER, new Uint8Array())
  await removeJournal(deps)
  await writeMetadataFile(MANIFEST, initialManifest([]), deps)
  await writeMetadataFile(MEMBER, { ...member, journals: {} }, deps)
}

async function removeJournal({ disk }: DiskDeps): Promise<void> {
  for (const name of await disk.list())
    if (isJournal(name) || name === SYNCED_END_FILE) await disk.remove(name)
  await disk.syncDirectory()
}

function isJournal(name: string): boolean {
  return name.endsWith('.log')
}

/**
 * Writes the manifest and the identity of a new member.
 *
 * @throws Fault if the directory already has a journal
 */
async function initDataDir({ id, initialMembers }: MemberSettings, deps: DiskDeps): Promise<Identity> {
  const names = await deps.disk.list()
  if (names.some(isJournal) && names.includes(MANIFEST)) throw damaged(`the file "${MEMBER}" is missing`)
  if (names.some(isJournal))
    throw new Fault(
      'options/control',
      'this data directory has a log but no "member" file: point --control-datadir at an empty directory',
    )

  // Only an initial member knows the store's identity, which is a checksum of the initial members.
  const addresses = initialMembers.some((member) => member.id === id)
    ? initialMembers.toSorted((a, b) => a.id - b.id)
    : []
  const store =
    addresses.length === 0
      ? undefined
      : `control-${deps.checksum(utf8(JSON.stringify(addresses))).toString(16)}`

  const identity = { id, store, journals: {} }
  await writeMetadataFile(MANIFEST, initialManifest(addresses), deps)
  await writeMetadataFile(MEMBER, identity, deps)
  return identity
}

/**
 * Returns the manifest of a new member. Initial members start above index 0, so every member that joins later
 * needs a snapshot, from which it learns the membership.
 */
export function initialManifest(initialMembers: readonly MemberAddress[]): Manifest {
  const index = Math.min(initialMembers.length, 1)
  const membership = { ...NO_MEMBERS, voters: initialMembers.map(({ id }) => id) }
  return { mark: { index, term: index, membership }, revision: 0, addresses: initialMembers, files: [] }
}
