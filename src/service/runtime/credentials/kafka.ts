/** The options with which a process and the Kafka brokers authenticate each other: TLS, and a SASL mechanism. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { createClock } from '#base/io/node/clock/clock.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { KafkaLogin, KafkaSasl, KafkaSecurity, TokenSource } from '#cluster/feed/kafka/address.ts'
import { ClientCredentials, tokenFile } from '#cluster/feed/kafka/oauth.ts'
import { loadCredentials } from './accepted-credentials.ts'

const OAUTH = /^oauthbearer:/i
/** The prefix of the parameters in a token's URL that are SASL extensions, as in Kafka's own configuration. */
const EXTENSION = 'extension_'
/** A token's URL takes only these parameters, and no user, so that it holds no secret and can be shown. */
const PARAMETER = `(scope|audience|resource|${EXTENSION}[A-Za-z]+)=[^&#]+`
const TOKEN_URL = String.raw`(https?://([\w.-]+|\[[\da-f:]+\])(:\d+)?|file://)/[^?#]*(\?${PARAMETER}(&${PARAMETER})*)?`
const MECHANISMS = ['none', 'plain', 'scram-sha-256', 'scram-sha-512', 'aws-msk-iam']

const CERTIFICATES = /-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----[^-]*-----END [A-Z\d ]+-----/g
const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY-----[^]*?-----END [A-Z ]+-----/

export const kafkaOptions = {
  kafkaTls: { flag: 'kafka-tls', type: 'switch', group: 'Kafka', help: 'Connect to the brokers over TLS' },
  kafkaPemPaths: {
    flag: 'kafka-ca',
    type: 'list',
    value: 'files',
    group: 'Kafka',
    help: "PEM files: the brokers' CA certificates (default: the system's), then any client certificate and its key",
  },
  kafkaSasl: {
    flag: 'kafka-sasl',
    type: 'text',
    choices: MECHANISMS,
    form: {
      pattern: new RegExp(`^(${MECHANISMS.join('|')}|oauthbearer:${TOKEN_URL})$`, 'i'),
      expected: `one of ${MECHANISMS.join(', ')}, or oauthbearer:URL. The URL is http(s):// or file://, and has no user and no parameters but scope, audience, resource and ${EXTENSION}NAME`,
    },
    default: 'none',
    value: 'mechanism',
    group: 'Kafka',
    help: 'SASL mechanism: none, plain, scram-sha-256, scram-sha-512, aws-msk-iam, or oauthbearer:URL of a token endpoint or file',
  },
  kafkaUser: {
    flag: 'kafka-user',
    type: 'text',
    value: 'name',
    group: 'Kafka',
    help: 'SASL user name, or OAuth client ID',
  },
  kafkaPassword: {
    flag: 'kafka-password',
    type: 'text',
    secret: 'value',
    value: 'password',
    group: 'Kafka',
    help: 'SASL password, or OAuth client secret. Prefer the environment or a cluster file, because other users can read command lines',
  },
} as const satisfies OptionTable

type KafkaSettings = OptionValues<typeof kafkaOptions>
type KafkaTls = Omit<KafkaSecurity, 'sasl'>

/** Returns the TLS and SASL settings for Kafka. @throws Fault options/feed */
export function securityOf(settings: KafkaSettings): KafkaSecurity {
  return { ...tlsOf(settings), sasl: saslOf(settings) }
}

/**
 * Returns `security` with the present contents of its PEM files, so that a reconnect uses a renewed certificate.
 * While they are invalid, as in the middle of a renewal, it stays as it is.
 */
export function withRenewedTls(security: KafkaSecurity, settings: KafkaSettings): KafkaSecurity {
  try {
    return { ...tlsOf(settings), sasl: security.sasl }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return security
  }
}

/** Checks whether a value of `--kafka-sasl` needs `--kafka-user` and `--kafka-password`. Any other refuses them. */
export function takesUser(mechanism: string): boolean {
  return !/^(none$|aws-msk-iam$|oauthbearer:file:)/i.test(mechanism)
}

/** Returns the paths in the text of an option that names files. Only `--kafka-ca` takes several. */
export function filesOf(flag: string, text: string): string[] {
  return flag === kafkaOptions.kafkaPemPaths.flag ? text.split(',').map((path) => path.trim()) : [text]
}

/** Checks whether one of the files of `--kafka-ca` is the secret one. */
export function holdsPrivateKey(path: string): boolean {
  return PRIVATE_KEY.test(tryReadText(path) ?? '')
}

/**
 * Reads the files of `--kafka-ca`. If they have a private key, the client certificate's chain begins at that key's
 * certificate, and only the certificates before it are trusted.
 *
 * @throws Fault options/feed
 */
export function readKafkaPem(paths: readonly string[]): KafkaTls {
  try {
    return loadCredentials((read) => {
      const texts = paths.map((path) => read(path))
      // Refuse a file that is empty or cut off, because the others alone could be valid too.
      const broken = paths.find((_, i) => !texts[i]?.includes('-----END '))
      if (broken !== undefined) throw new Error(`${broken} has no certificate or key in PEM`)

      const tls = splitPem(texts.join('\n'))
      const leaf = tls.tlsClient ? undefined : paths.find((_, i) => i > 0 && isLeaf(texts[i] as string))
      if (leaf !== undefined)
        throw new Error(`${leaf} is no CA: if it is the client certificate, add its key`)
      return tls
    })
  } catch (error) {
    throw optionFault(`cannot read --kafka-ca ${paths.join(',')}: ${messageOf(error)}`)
  }
}

/** Checks whether a file begins with a certificate that can vouch neither for others nor for itself. */
function isLeaf(pem: string): boolean {
  const certificate = new X509Certificate(pem)
  return !certificate.ca && certificate.issuer !== certificate.subject
}

function splitPem(pem: string): KafkaTls {
  const texts = pem.match(CERTIFICATES) ?? []
  const certificates = texts.map((text) => new X509Certificate(text))
  if (certificates.length === 0) throw new Error('there is no certificate in PEM')

  const key = PRIVATE_KEY.exec(pem)?.[0]
  if (key === undefined) return { tlsAuthorities: texts.join('\n') }
  if (/^(-----BEGIN |Proc-Type: 4,)ENCRYPTED/m.test(key))
    throw new Error('the private key is encrypted: decrypt it with openssl pkey')

  const privateKey = createPrivateKey(key)
  const own = certificates.findIndex((certificate) => certificate.checkPrivateKey(privateKey))
  if (own < 0) throw new Error('no certificate belongs to the private key')
  return {
    tlsAuthorities: texts.slice(0, own).join('\n'),
    tlsClient: { cert: texts.slice(own).join('\n'), key },
  }
}

function tlsOf({ kafkaTls, kafkaPemPaths: paths = [] }: KafkaSettings): KafkaTls {
  // An empty string selects TLS with the system's CA certificates.
  if (paths.length === 0) return { tlsAuthorities: kafkaTls ? '' : undefined }

  if (!kafkaTls) throw optionFault('--kafka-ca requires TLS: add --kafka-tls')
  return readKafkaPem(paths)
}

function saslOf({ kafkaSasl, kafkaTls, kafkaUser, kafkaPassword }: KafkaSettings): KafkaSasl | undefined {
  const name = kafkaSasl.toLowerCase()
  if (takesUser(name)) {
    if (kafkaUser === undefined || kafkaPassword === undefined)
      throw optionFault(`--kafka-sasl ${kafkaSasl} requires --kafka-user and --kafka-password`)
    if (!OAUTH.test(name))
      return {
        mechanism: name.toUpperCase() as KafkaLogin['mechanism'],
        username: kafkaUser,
        password: kafkaPassword,
      }

    const { url, extensions } = parseTokenUrl(kafkaSasl)
    const client = { endpoint: url, id: kafkaUser, secret: kafkaPassword }
    const tokens = new ClientCredentials(client, createClock())
    return { mechanism: 'OAUTHBEARER', tokens, extensions }
  }

  if (kafkaUser !== undefined || kafkaPassword !== undefined)
    throw optionFault(
      name === 'none'
        ? '--kafka-user and --kafka-password require a SASL mechanism: add --kafka-sasl'
        : `--kafka-sasl ${kafkaSasl} takes no --kafka-user or --kafka-password`,
    )
  if (name === 'none') return undefined

  if (name === 'aws-msk-iam') {
    if (!kafkaTls) throw optionFault('--kafka-sasl aws-msk-iam requires TLS: add --kafka-tls')
    return { mechanism: 'OAUTHBEARER', tokens: mskTokens(), extensions: {} }
  }

  const { url, extensions } = parseTokenUrl(kafkaSasl)
  return { mechanism: 'OAUTHBEARER', tokens: tokenFile(url), extensions }
}

/** Splits `oauthbearer:URL` into the SASL extensions among its parameters, and the URL without them. */
function parseTokenUrl(text: string): { url: URL; extensions: Record<string, string> } {
  const url = URL.parse(text.replace(OAUTH, ''))
  if (url === null) throw optionFault(`--kafka-sasl ${text} has no valid URL`)

  const found = [...url.searchParams].filter(([name]) => name.startsWith(EXTENSION))
  for (const [name] of found) url.searchParams.delete(name)
  return {
    url,
    extensions: Object.fromEntries(found.map(([name, value]) => [name.slice(EXTENSION.length), value])),
  }
}

/** Imports the AWS SDK at the first token, because it is slow to load. */
function mskTokens(): TokenSource {
  let loading: Promise<TokenSource> | undefined
  return {
    async get(broker) {
      loading ??= import('#cluster/feed/kafka/msk-iam.ts').then((module) => module.mskTokens())
      return (await loading).get(broker)
    },
  }
}

function optionFault(message: string): Fault {
  return new Fault('options/feed', message)
}
