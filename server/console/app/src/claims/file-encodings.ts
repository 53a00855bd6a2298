/** The encodings in which spreadsheets save CSV. The server recognizes only Unicode by itself. */
export const fileEncodings = [
  { value: "", label: "Unicode (UTF-8 or UTF-16)" },
  { value: "windows-1256", label: "Arabic (Windows-1256)" },
  { value: "windows-1257", label: "Baltic (Windows-1257)" },
  { value: "windows-1250", label: "Central European (Windows-1250)" },
  { value: "gb18030", label: "Chinese, simplified (GBK or GB 18030)" },
  { value: "big5", label: "Chinese, traditional (Big5)" },
  { value: "windows-1251", label: "Cyrillic (Windows-1251)" },
  { value: "windows-1253", label: "Greek (Windows-1253)" },
  { value: "windows-1255", label: "Hebrew (Windows-1255)" },
  { value: "shift_jis", label: "Japanese (Shift-JIS)" },
  { value: "euc-kr", label: "Korean (EUC-KR)" },
  { value: "windows-874", label: "Thai (Windows-874)" },
  { value: "windows-1254", label: "Turkish (Windows-1254)" },
  { value: "windows-1258", label: "Vietnamese (Windows-1258)" },
  { value: "macintosh", label: "Western (Mac OS Roman)" },
  { value: "windows-1252", label: "Western (Windows-1252)" },
];
