/** The SDK's semantic version. The server and both SDKs of one release have the same version. */
export const version = "0.2.0" as string;
