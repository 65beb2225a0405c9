/** `drover snapshot create`: takes a snapshot of a replica's store, once or on a schedule. */
import { defineCommand } from '#cli/command.ts'
import { storageLimits } from '#cluster/snapshot/storage/limits.ts'
import { snapshotLimits } from '#cluster/snapshot/limits.ts'
import { runScheduled } from '#service/snapshot/task.ts'
import { createOptions, createAndPrune, lastAtMs } from '#service/snapshot/create.ts'

export const createCommand = defineCommand({
  name: 'snapshot create',
  description:
    "Run this on the replica's machine, as the replica's user. The replica keeps serving. With --feed, new masters can also start from the snapshot.",
  operands: '[-- <replica options>]',
  examples: [
    'drover snapshot create --datadir ./r1 --feed 127.0.0.1:8650 \\\n    --snapshots s3://backups/mainnet --interval 24h --keep 3',
  ],
  options: createOptions,
  featured: ['datadir', 'snapshots', 's3-endpoint', 'feed', 'interval', 'keep', 'duty-cycle', 'trie'],
  limits: { ...snapshotLimits, ...storageLimits },
  run: ({ values, origins, operands }) =>
    runScheduled(
      { ...values, origins, replicaArgs: operands },
      { job: 'create', run: createAndPrune, lastAtMs },
    ),
})
