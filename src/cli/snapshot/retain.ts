/**
 * `drover snapshot retain`: restores a snapshot as a test, and then deletes older records from the feed, once
 * or on a schedule.
 */
import { defineCommand } from '#cli/command.ts'
import { runScheduled } from '#service/snapshot/task.ts'
import { retainOptions, lastAtMs, retain } from '#service/snapshot/retain.ts'

export const retainCommand = defineCommand({
  name: 'snapshot retain',
  description:
    'Restores and verifies the newest snapshot, and checks that a replica and a master can join the feed from it. Only then does it trim the feed.',
  examples: [
    'drover snapshot retain --snapshots ./snapshots --feed 127.0.0.1:8650 \\\n    --trim-secret-file trim.secret --datadir ./scratch --interval 1d',
  ],
  options: retainOptions,
  run: ({ values, origins }) =>
    runScheduled({ ...values, origins, logName: 'retain' }, { job: 'retain', run: retain, lastAtMs }),
})
