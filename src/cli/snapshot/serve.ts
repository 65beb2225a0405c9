/** `drover snapshot serve`: a folder of snapshots for other machines of the cluster, where there is no S3. */
import { defineCommand } from '#cli/shared/command.ts'
import { httpOptions } from '#cli/shared/http.ts'
import { createHome } from '#cli/shared/runtime.ts'
import { runService } from '#cli/shared/service.ts'
import { logOptions } from '#cli/shared/logging.ts'
import { joinerFor } from '#cli/gossip/join.ts'
import { offerSnapshots } from '#cli/gossip/snapshots.ts'
import { secretOptions, trimSecretIn, trimSecretOptions } from '#cli/shared/secret.ts'
import { serveMetrics } from '#cli/snapshot/support/metrics.ts'
import { FREE_BYTES_MIN } from '#cli/snapshot/support/places.ts'
import { tlsOptions } from '#cli/shared/tls.ts'
import { serveExchange } from '#net/exchange.ts'
import type { Caller } from '#net/handshake-machine.ts'
import { doorLimits } from '#net/limits.ts'
import { listenAtDoor } from '#net/listen.ts'
import { Fault } from '#lib/fault.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { sha256 } from '#io/node/checksum/sha256.ts'
import { openFolder, openFolderFiles } from '#snapshot/storage/folder.ts'
import type { Connection } from '#io/net/transport.ts'
import { overlayOptions } from '#gossip/options.ts'
import { snapshotLimits } from '#snapshot/limits.ts'
import { metricsOptions } from '#snapshot/options.ts'
import { giveObjects, takeObjects } from '#snapshot/repository/peer.ts'
import { Repository } from '#snapshot/repository/repository.ts'
import { answeringState } from '#link/codec/state-sync.ts'
import { STATE_VERSIONS } from '#net/versions.ts'

export const serveCommand = defineCommand({
  name: 'snapshot serve',
  summary: 'keeps snapshots in a folder for other machines',
  text: `
Other commands and roles name it with --snapshots peer:HOST:PORT. With --join, new replicas find it by themselves. To listen for other machines it needs the secret. Only callers with the secret for trimming may write.
  drover snapshot serve --data ./snapshots --listen 10.0.0.9:8660 --secret-file cluster.secret --trim-secret-file trim.secret`,
  options: {
    dataPath: {
      flag: 'data',
      type: 'text',
      required: true,
      value: 'DIR',
      help: 'the folder of the snapshots',
    },
    listen: {
      flag: 'listen',
      type: 'text',
      default: '127.0.0.1:8660',
      value: 'ADDRESS',
      help: 'host:port or unix:PATH',
    },
    id: {
      flag: 'id',
      type: 'text',
      default: 'snapshots',
      value: 'NAME',
      help: 'its name in the overlay and in logs',
    },
    ...metricsOptions,
    ...overlayOptions,
    ...secretOptions,
    ...trimSecretOptions,
    ...tlsOptions,
    ...logOptions,
  },
  limits: doorLimits,
  async run({ values }) {
    const { dataPath, ...settings } = values // the folder is the repository's alone
    const home = createHome(values.id, { ...settings, http: httpOptions.http.default })
    const { log, scope, clock, secret } = home
    const join = joinerFor(settings, home)
    const [trimSecret, versions] = [trimSecretIn(values), STATE_VERSIONS]
    const doors = {
      state: { versions, secret },
      ...(trimSecret && { trim: { versions, secret: trimSecret } }),
    }
    const folder = openFolder(dataPath, FREE_BYTES_MIN)
    const served = home.meter.counter(
      'drover_snapshots_served_bytes_total',
      'bytes of chunks and manifests given to peers',
    )
    const reads = giveObjects(folder, openFolderFiles(dataPath, 'briefly'), { clock, served })
    const answers = (door: Caller['door']) =>
      answeringState({
        ...reads,
        ...(door === 'trim' ? takeObjects(folder) : { putObject: refuse, removeObject: refuse }),
      })
    const open = new Set<Connection>()
    const take = (connection: Connection, { door }: Caller): void => {
      if (open.size >= snapshotLimits.peerConnectionsMax.value) return connection.close()
      open.add(connection)
      connection.onLost(() => open.delete(connection))
      serveExchange(connection, answers(door))
    }
    await runService(home, async () => {
      const listener = await listenAtDoor(
        values.listen,
        { name: 'snapshots', doors, about: () => new Uint8Array(0) },
        { ...home, logger: log, take },
      )
      scope.defer(() => listener.close())
      scope.defer(() => open.forEach((connection) => connection.close()))
      const member = await join?.({ name: values.id, role: 'snapshots', link: listener.address })
      const repository = new Repository([folder], { sha256, checksum })
      if (member !== undefined) offerSnapshots({ repository, isWhole: () => true }, member, home)
      await serveMetrics(values, home)
      log.info('keeping snapshots', { address: listener.address })
      return { address: listener.address }
    })
  },
})

/** After a trim, snapshots are the only copy. And every gateway has the cluster's secret. */
function refuse(): never {
  throw new Fault(
    'snapshot/storage',
    'to write, this process and its caller need the same --trim-secret-file',
  )
}
