/** `drover refresh`: replaces the served generation with a new one. */
import { defineCommand } from '#cli/command.ts'
import { parseGroupName } from '#options/roles/control.ts'
import { loggerFor } from '#runtime/logging.ts'
import { Fault } from '#lib/fault.ts'
import { refreshOptions, refresh } from '#service/snapshot/refresh.ts'

export const refreshCommand = defineCommand({
  name: 'refresh',
  description:
    'The new generation has its own feed and stores, and runs beside the old one until the switch. Run the same command again to resume after a failure (docs/operations/standby.md).',
  examples: [
    "drover refresh --control 127.0.0.1:8670 --new-feed 10.0.0.1:8651 \\\n    --start 'systemctl start drover-$DROVER_GENERATION.target' \\\n    --stop 'systemctl stop drover-$DROVER_GENERATION.target'",
  ],
  options: refreshOptions,
  async run({ values }) {
    const invalid = values.readyUrls.find((url) => !/^https?:\/\//.test(url))
    if (invalid !== undefined)
      throw new Fault(
        'options/invalid',
        `--ready: ${invalid} is not the URL of a replica's HTTP port (--port)`,
      )
    const group = parseGroupName(values.group)
    const { openControl } = await import('#service/control/open.ts')
    const control = openControl(values, loggerFor('refresh', { logLevel: 'warn', logFormat: 'auto' }))
    await refresh({ ...values, group }, control).finally(() => control.close())
  },
})
