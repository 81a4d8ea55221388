/** Serves the gRPC network API of the Stellar container system, for compatibility with its clients. */

import {
  assignSettingsToGroup,
  defineOptionalSetting,
  definePathSetting,
} from '../../config/field.ts'
import { endpointParser } from '../../config/parsers.ts'
import { isLoopback } from '../../core/ip/address.ts'
import { defineFeature } from '../feature.ts'

const settings = assignSettingsToGroup('Process', {
  grpcListen: defineOptionalSetting(endpointParser, {
    value: 'address:port',
    about: "Address and port of Stellar's network service over TCP.",
    tradeOffs: 'Anyone who reaches it can allocate and release addresses.',
    bounds: 'a loopback address, unless you set the three files or insecure',
  }),
  grpcCertFile: definePathSetting({
    about: 'Certificate of this agent for grpcListen, PEM.',
    bounds: 'together with grpcKeyFile and grpcClientCaFile',
  }),
  grpcKeyFile: definePathSetting({
    about: 'Private key of grpcCertFile, PEM.',
    bounds: 'together with grpcCertFile',
    isSecretFilePath: true,
  }),
  grpcClientCaFile: definePathSetting({
    about: 'Certificate authority whose clients may use grpcListen, PEM.',
    bounds: 'together with grpcCertFile',
  }),
})

export type StellarApiSettings = typeof settings

export const stellarFeature = defineFeature({
  title: 'Stellar',
  settings,
  validateSettings(parsed, refuse) {
    const { grpcListen, insecure } = parsed
    const files = (['grpcCertFile', 'grpcKeyFile', 'grpcClientCaFile'] as const).filter(
      (key) => parsed[key] !== undefined,
    )
    const [first] = files
    if (first && files.length < 3) {
      refuse(
        first,
        `${files.join(' and ')} ${files.length === 1 ? 'is' : 'are'} set alone`,
        'set grpcCertFile, grpcKeyFile and grpcClientCaFile, or none of them',
      )
    } else if (first && !grpcListen) {
      refuse(first, `${first} is set, and grpcListen is not`, 'set grpcListen, or remove the files')
    } else if (grpcListen && !first && !insecure && !isLoopback(grpcListen.host)) {
      refuse(
        'grpcListen',
        `grpcListen ${grpcListen.text} can be reached from other hosts, in plaintext`,
        'listen on 127.0.0.1, or set grpcCertFile, grpcKeyFile and grpcClientCaFile',
      )
    }
  },
  agent: () => import('./agent.ts'),
})
