/**
 * `drover snapshot list`, `verify` and `prune`: the commands that need no replica, but only the *repository*,
 * the directory or bucket that holds the snapshots. There, each snapshot has a *manifest*, which describes it
 * and lists its chunks.
 */
import { existsSync } from 'node:fs'
import { keepOption, locationKind } from '#service/options/roles/snapshot.ts'
import { defineCommand } from '#cli/command.ts'
import { formatColumns } from '#service/options/format.ts'
import { printLine, formatSize, formatDuration } from '#service/snapshot/progress.ts'
import { Fault } from '#base/lib/fault.ts'
import { describeSharedBases } from '#service/snapshot/coverage.ts'
import { joinCheckFromRecords } from '#cluster/snapshot/repository/feed-coverage.ts'
import { bottomOf, chainBelow } from '#store/sealed/segment.ts'
import { countBlocks } from '#cluster/snapshot/repository/history.ts'
import { verifyHistory, verifySnapshot, verifyStateHistory } from '#cluster/snapshot/repository/verify.ts'
import {
  allBlobsOf,
  bytesOf,
  isChecked,
  lastCheckMs,
  type Manifest,
  segmentsOf,
} from '#store/chunks/manifest.ts'
import {
  pruneAndReport,
  chooseSnapshot,
  commonOptions,
  openFeed,
  runOnce,
  shortId,
  feedAndScheduleOptions,
} from '#service/snapshot/task.ts'

/** The columns of `drover snapshot list`. */
const COLUMNS = [
  'snapshot',
  'age',
  'size',
  'generation',
  'block',
  'position',
  'layers',
  'old blocks',
  'state from',
  'checked',
  'restores',
]

export const listCommand = defineCommand({
  name: 'snapshot list',
  description: 'Reads only the manifests. With --feed, also shows which snapshots can still join that feed.',
  examples: ['drover snapshot list --snapshots ./snapshots --feed 127.0.0.1:8650'],
  options: {
    feed: feedAndScheduleOptions.feed,
    json: { flag: 'json', type: 'switch', help: 'Print JSON' },
    ...commonOptions,
  },
  run: ({ values }) =>
    runOnce(values, async ({ repository, scope }) => {
      const { found, faults } = await repository.list()
      const { feed } = values
      requireDirectory(repository.first.address)

      const rejectionReason =
        feed !== undefined && found[0]
          ? await joinCheckFromRecords(await openFeed({ ...values, feed }, found[0], scope), found)
          : undefined
      const snapshots = found.map((one) => ({ ...summaryOf(one), rejectionReason: rejectionReason?.(one) }))

      const lines = [...formatColumns([COLUMNS, ...snapshots.map(rowOf)]), ...describeSharedBases(found)]
      printLine(values.json ? JSON.stringify({ snapshots }, null, 2) : lines.join('\n'))
      if (faults[0] !== undefined) throw faults[0]
    }),
})

/** A snapshot's summary, with the reason why a new member cannot join the feed from it, if there is one. */
type ListedSnapshot = ReturnType<typeof summaryOf> & { readonly rejectionReason: string | undefined }

/** Returns the cells of a snapshot's row, in the order of `COLUMNS`. */
function rowOf(snapshot: ListedSnapshot): string[] {
  const { history, rejectionReason } = snapshot
  const restores = snapshot.startsMasters ? 'replicas and masters' : 'replicas'

  return [
    shortId(snapshot),
    formatDuration(Date.now() - snapshot.takenAtMs),
    formatSize(snapshot.bytes),
    ...[snapshot.generation, snapshot.block.number, snapshot.position, snapshot.layers].map(String),
    history.blocks === 0 ? 'none' : `${history.blocks} blocks from ${history.from}`,
    String(snapshot.stateFrom),
    snapshot.isChecked ? 'yes' : `${formatDuration(Date.now() - snapshot.checkedAtMs)} ago`,
    rejectionReason ? `nothing: ${rejectionReason}` : restores,
  ]
}

/**
 * Summarizes a manifest for the list, with counts and sizes in place of its lists of chunks. `layers` counts
 * the increments on top of the snapshot's first, full copy of the state. `isChecked` is whether this
 * snapshot's own state root was recomputed. A master can start from it only if it has a checkpoint, a
 * master's summary of the feed up to the snapshot.
 */
function summaryOf(snapshot: Manifest) {
  const {
    layers,
    checkpoint,
    history = [],
    blocks: _blocks,
    hot: _hot,
    joinPoint: _point,
    ...summary
  } = snapshot

  return {
    ...summary,
    isChecked: isChecked(snapshot),
    checkedAtMs: lastCheckMs(snapshot),
    layers: layers.length - 1,
    bytes: bytesOf([...allBlobsOf(snapshot), ...segmentsOf(snapshot)]),
    history: { from: history[0]?.first, blocks: countBlocks(history), bytes: bytesOf(history) },
    stateFrom: Math.min(
      snapshot.block.number,
      bottomOf(chainBelow(snapshot.stateHistory ?? [], snapshot.block.number)),
    ),
    startsMasters: checkpoint !== undefined,
  }
}

export const verifyCommand = defineCommand({
  name: 'snapshot verify',
  description: 'Takes an ID prefix, and defaults to the newest snapshot.',
  operands: '[id]',
  examples: ['drover snapshot verify --snapshots ./snapshots 3fa9c1'],
  options: commonOptions,
  run: ({ values, operands: [id] }) =>
    runOnce(values, async (task) => {
      const { repository } = task
      const snapshot = await chooseSnapshot(repository, id)
      const { accounts, slots, codes } = await verifySnapshot(snapshot, task)

      // Skip the block history if `--snapshots` names a running replica, which keeps those blocks in its
      // store and not as chunks.
      if (snapshot.history && locationKind(repository.first.address) !== 'peer') {
        await verifyHistory(snapshot, task)
        printLine(`verified ${countBlocks(snapshot.history)} blocks from before the feed`)
      }

      if (snapshot.stateHistory && locationKind(repository.first.address) !== 'peer') {
        await verifyStateHistory(snapshot, task)
        printLine(`verified the chunks of ${snapshot.stateHistory.length} segments of state history`)
      }

      printLine(
        `verified snapshot ${shortId(snapshot)}: ${accounts} accounts, ${slots} slots and ${codes} codes match the state root of block ${snapshot.block.number}, ${snapshot.stateRoot}`,
      )
    }),
})

export const pruneCommand = defineCommand({
  name: 'snapshot prune',
  description:
    'For each feed, keeps the newest complete snapshots, and as many that can start a master. It also keeps the newest that had the full check, and all later ones. It never deletes the last snapshot from which a feed can be joined.',
  examples: ['drover snapshot prune --snapshots ./snapshots --keep 3'],
  options: {
    keep: {
      ...keepOption,
      default: '2',
      help: 'Number of snapshots to keep per feed. The repository remembers it',
    },
    dropGeneration: {
      flag: 'drop-generation',
      type: 'integer',
      min: 1,
      value: 'n',
      help: 'Delete all snapshots of this generation, provided that a later generation has one',
    },
    ...commonOptions,
  },
  run: ({ values, origins }) =>
    runOnce(values, (task) => {
      requireDirectory(task.repository.first.address)
      return pruneAndReport({ ...values, origins }, task)
    }),
})

/** Rejects a mistyped or unmounted directory, which would look like an empty repository. */
function requireDirectory(address: string): void {
  if (locationKind(address) === 'folder' && !existsSync(address))
    throw new Fault(
      'snapshot/none',
      `directory ${address} does not exist: check --snapshots, or create a first snapshot`,
    )
}
