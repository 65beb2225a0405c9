/**
 * `drover feed upgrade`: switches a feed to the newest record schema (the version of the records' encoding)
 * of this release. A process exits on records that it cannot read, so the command fails while any gateway
 * reports a replica or master without support for that schema.
 */
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#service/runtime/feed.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { defineCommand } from '#cli/command.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { oneFeedOptions } from '#service/options/roles/feed.ts'
import { readClusterAndSchema, findUpgradeBlocker } from '#service/feed/upgrade.ts'

const options = {
  ...oneFeedOptions,
  gateways: {
    flag: 'gateway',
    type: 'list',
    address: 'gateway',
    secret: 'url',
    value: 'url,...',
    help: 'Gateways to query for the versions of replicas and masters',
  },
  override: {
    flag: 'force',
    type: 'switch',
    help: 'Skip the version check. A process that cannot read the new schema exits until it is upgraded',
  },
} as const satisfies OptionTable

export const feedUpgradeCommand = defineCommand({
  name: 'feed upgrade',
  description:
    'Run this after upgrading the whole cluster. Fails if a gateway knows of a replica or master that cannot read the new schema.',
  examples: ['drover feed upgrade --feed 127.0.0.1:8650 --gateway http://127.0.0.1:8545'],
  options: { ...options, ...feedOptions },
  async run({ values }) {
    installPrebuiltWasm() // the handshake needs its hash functions
    const schema = RECORD_VERSIONS_WRITTEN.to
    const log = await feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })()

    try {
      const { cluster, schema: before } = await readClusterAndSchema(log)
      if (before >= schema) {
        process.stdout.write(`the feed already uses schema ${before}\n`)
        return
      }

      const statuses = values.override ? [] : await Promise.all((values.gateways ?? []).map(fetchStatus))
      const blocker = values.override ? undefined : findUpgradeBlocker(schema, cluster, statuses)
      if (blocker !== undefined) throw new Fault('feed/upgrade', blocker, { schema })

      // Append the record that raises the schema. Every record names the process that wrote it, which is
      // normally a master. This one names "operator", and has zeros in the fields that identify a master's
      // run.
      const origin = { producer: 'operator', epoch: 0, incarnation: 0n, sequence: 0 }
      const [position] = await log.append([
        encodeRecord({ schema, cluster, ...origin, body: { kind: 'schemaRaise' } }),
      ])
      process.stdout.write(`upgraded the feed from schema ${before} to ${schema} at position ${position}\n`)
    } finally {
      await log.close()
    }
  },
})
