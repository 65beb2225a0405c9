/** `drover snapshot client`: backs up the data directory of a node into the snapshot repository. */
import { defineCommand } from '#cli/command.ts'
import { isPrivate, listPaths } from '#service/snapshot/client-files.ts'
import { printLine, formatSize, formatDuration } from '#service/snapshot/progress.ts'
import { blobsOfClient } from '#snapshot/repository/prune.ts'
import { bytesOf } from '#store/chunks/manifest.ts'
import { runOnce, shortId } from '#service/snapshot/task.ts'
import { backupOptions, createClientBackup } from '#service/snapshot/client-backup.ts'

export const clientCommand = defineCommand({
  name: 'snapshot client',
  description:
    'Stops the node, copies its data directory without private keys, restarts it, and verifies the backup. Run it under `drover maintain`, so that another node serves in the meantime.',
  examples: [
    "drover maintain -- drover snapshot client --snapshots ./snapshots \\\n    --client-datadir /var/lib/geth --client-stop 'systemctl stop geth' \\\n    --client-start 'systemctl start geth'",
  ],
  options: backupOptions,
  run: ({ values }) =>
    runOnce(values, async (task) => {
      const { backup, downtimeMs } = await createClientBackup(values, task)
      printLine(
        `excluded private files: ${listPaths(values.clientPath).filter(isPrivate).join(', ') || 'none'}`,
      )
      printLine(
        `created and verified node backup ${shortId(backup)}: ${backup.files.length} files, ${formatSize(bytesOf(blobsOfClient(backup)))} (copied in ${formatDuration(downtimeMs)})`,
      )
    }),
})
