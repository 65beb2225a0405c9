/** `drover snapshot serve`: a folder of snapshots for other machines of the cluster, where there is no S3. */
import { defineCommand } from '#cli/command/command.ts'
import { httpOptions } from '#cli/process/http.ts'
import { createHome } from '#cli/process/life/home.ts'
import { runService } from '#cli/process/life/service.ts'
import { logOptions } from '#cli/process/logging.ts'
import { joinerFor } from '#cli/process/overlay/join.ts'
import { offerSnapshots } from '#cli/process/overlay/snapshots.ts'
import { secretOptions, trimSecretIn, trimSecretOptions } from '#cli/process/secret.ts'
import { serveMetrics } from '#cli/process/snapshots/metrics.ts'
import { FREE_BYTES_MIN } from '#cli/process/snapshots/places.ts'
import { tlsOptions } from '#cli/process/tls.ts'
import { serveExchange } from '#door/exchange.ts'
import type { Caller } from '#door/greeting.ts'
import { doorLimits } from '#door/limits.ts'
import { listenAtDoor } from '#door/listen.ts'
import { Fault } from '#kernel/fault.ts'
import { checksum } from '#platform/checksum/crc32c.ts'
import { sha256 } from '#platform/checksum/sha256.ts'
import { openFolder, openFolderFiles } from '#platform/objects/folder.ts'
import type { Connection } from '#ports/net/transport.ts'
import { overlayOptions } from '#roles/member/options.ts'
import { snapshotLimits } from '#roles/snapshots/limits.ts'
import { metricsOptions } from '#roles/snapshots/options.ts'
import { giveObjects, takeObjects } from '#roles/snapshots/repository/peer.ts'
import { Repository } from '#roles/snapshots/repository/repository.ts'
import { answeringState } from '#wire/door/state.ts'
import { STATE_VERSIONS } from '#wire/versions.ts'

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
