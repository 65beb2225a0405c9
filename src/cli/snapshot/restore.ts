/**
 * `drover snapshot restore`: restores a snapshot into a replica's data directory before the replica starts.
 * `drover replica --snapshots` does the same while it serves.
 */
import { defineCommand } from '#cli/command.ts'
import { datadirOption } from '#service/options/datadir.ts'
import { printLine } from '#service/snapshot/progress.ts'
import { mapOptions } from '#base/io/node/memory/address-space.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { chooseSnapshot, commonOptions, runOnce, shortId } from '#service/snapshot/task.ts'
import { restoreReplica } from '#service/snapshot/restore.ts'
import { baseOptions } from '#cluster/snapshot/options.ts'

export const restoreCommand = defineCommand({
  name: 'snapshot restore',
  description:
    'Takes an ID prefix, and defaults to the newest snapshot. Run the same command again to resume. A replica started with --snapshots restores itself and does not need this step.',
  operands: '[id]',
  examples: ['drover snapshot restore --snapshots ./snapshots --datadir ./r3'],
  options: {
    dataPath: datadirOption('Data directory of the new replica'),
    basePath: baseOptions.basePath,
    trie: {
      flag: 'trie',
      type: 'switch',
      help: 'Restore or build the state trie now, for a replica with --trie in a cluster that started at genesis',
    },
    ...commonOptions,
    ...floorOptions,
    ...mapOptions,
  },
  run: ({ values, operands: [id] }) =>
    runOnce(values, async (task) => {
      const snapshot = await chooseSnapshot(task.repository, id)
      await restoreReplica(snapshot, values, task)
      printLine(
        `restored snapshot ${shortId(snapshot)} to ${values.dataPath}: a replica there will resume after block ${snapshot.block.number}`,
      )
    }),
})
