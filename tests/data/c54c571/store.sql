COMMENT ON SCHEMA public IS '';
CREATE TABLE public.entries (
    cents bigint NOT NULL
);
CREATE TABLE public.evener_checkpoints (
    processor text NOT NULL,
    segment bigint NOT NULL,
    mask bigint NOT NULL,
    epoch bigint NOT NULL,
    next bigint NOT NULL,
    cluster text NOT NULL
);
CREATE TABLE public.evener_contexts (
    context bigint NOT NULL,
    next bigint NOT NULL,
    recorded timestamp with time zone NOT NULL
);
CREATE TABLE public.evener_ended_programs (
    processor text NOT NULL,
    criteria json NOT NULL,
    ended timestamp with time zone NOT NULL
);
CREATE TABLE public.evener_events (
    context bigint NOT NULL,
    "position" bigint NOT NULL,
    id uuid NOT NULL,
    given_id text,
    source text NOT NULL,
    type text NOT NULL,
    stream text,
    revision bigint,
    key text,
    tags text[] NOT NULL,
    "time" text,
    content_type text,
    schema text,
    extensions json,
    key_id bigint NOT NULL,
    data json,
    bytes bytea,
    recorded timestamp with time zone NOT NULL,
    digest bigint NOT NULL,
    size bigint NOT NULL
);
CREATE TABLE public.evener_letters (
    processor text NOT NULL,
    "position" bigint NOT NULL,
    hash bigint NOT NULL,
    handled boolean NOT NULL
);
CREATE TABLE public.evener_processors (
    name text NOT NULL,
    family text NOT NULL,
    context bigint,
    fingerprint bigint,
    changes bigint DEFAULT 0 NOT NULL,
    stamp bigint DEFAULT 0 NOT NULL,
    last_epoch bigint DEFAULT 0 NOT NULL,
    last_program bigint DEFAULT 0 NOT NULL,
    changed bigint DEFAULT 0 NOT NULL,
    skipped bigint DEFAULT 0 NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    resets bigint DEFAULT 0 NOT NULL,
    replaces_rows boolean DEFAULT false NOT NULL,
    replay json,
    role json,
    promotion json
);
CREATE TABLE public.evener_programs (
    processor text NOT NULL,
    program bigint NOT NULL,
    since bigint NOT NULL,
    expires timestamp with time zone NOT NULL,
    criteria json
);
CREATE TABLE public.evener_segments (
    processor text NOT NULL,
    segment bigint NOT NULL,
    mask bigint NOT NULL,
    next bigint NOT NULL,
    replay_until bigint NOT NULL,
    epoch bigint NOT NULL,
    owner bigint,
    since bigint NOT NULL,
    moves_to bigint,
    barred json,
    stalled json,
    token json,
    reshape json
);
CREATE TABLE public.evener_set_aside (
    processor text NOT NULL,
    id uuid NOT NULL,
    sequence text NOT NULL,
    positions bigint[] NOT NULL,
    types text[] NOT NULL,
    attempts bigint[] NOT NULL,
    replays boolean[] NOT NULL,
    cause text NOT NULL,
    failed_at bigint NOT NULL,
    wait bigint NOT NULL,
    random bigint NOT NULL,
    dead boolean NOT NULL,
    lent_to bigint,
    loan_epoch bigint,
    revision bigint NOT NULL,
    tried json
);
CREATE TABLE public.evener_sources (
    context bigint NOT NULL,
    source text NOT NULL,
    "position" bigint NOT NULL
);
CREATE TABLE public.evener_tags (
    context bigint NOT NULL,
    tag text NOT NULL,
    "position" bigint NOT NULL
);
CREATE TABLE public.evener_versions (
    version integer NOT NULL,
    store text NOT NULL
);
INSERT INTO public.entries VALUES (0);
INSERT INTO public.entries VALUES (1);
INSERT INTO public.entries VALUES (3);
INSERT INTO public.entries VALUES (5);
INSERT INTO public.entries VALUES (6);
INSERT INTO public.entries VALUES (8);
INSERT INTO public.entries VALUES (10);
INSERT INTO public.entries VALUES (11);
INSERT INTO public.entries VALUES (13);
INSERT INTO public.entries VALUES (15);
INSERT INTO public.entries VALUES (16);
INSERT INTO public.entries VALUES (18);
INSERT INTO public.entries VALUES (2);
INSERT INTO public.entries VALUES (4);
INSERT INTO public.entries VALUES (9);
INSERT INTO public.entries VALUES (14);
INSERT INTO public.entries VALUES (19);
INSERT INTO public.evener_checkpoints VALUES ('postgres', 0, 1, 1, 20, 'bcf18429-6ee9-4793-8da2-0ee75f3456ca');
INSERT INTO public.evener_checkpoints VALUES ('postgres', 1, 1, 2, 21, 'bcf18429-6ee9-4793-8da2-0ee75f3456ca');
INSERT INTO public.evener_contexts VALUES (0, 41, '2026-12-27 04:54:43.149+00');
INSERT INTO public.evener_ended_programs VALUES ('receipts', '[{"types":["credited"],"tags":[]}]', '2026-12-27 04:54:43.308256+00');
INSERT INTO public.evener_ended_programs VALUES ('receipts@2', '[{"types":["credited"],"tags":[]}]', '2026-12-27 04:54:43.317144+00');
INSERT INTO public.evener_ended_programs VALUES ('receipts@2', '[{"types":["credited"],"tags":[]}]', '2026-12-27 04:54:43.39823+00');
INSERT INTO public.evener_ended_programs VALUES ('postgres', '[{"types":["credited"],"tags":[]}]', '2026-12-27 04:54:43.40367+00');
INSERT INTO public.evener_events VALUES (0, 0, '6249b0cd-0c51-5408-a06d-e9ae3f3d7960', 'scan-1', '/scanner', 'scanned', 'scans', 0, 'k', '{a=1,b=2}', '2026-01-31T08:00:00Z', 'image/png', 'urn:scan', '[["dpi","300"]]', 0, NULL, '\x0001ff', '2026-12-27 04:54:42.774+00', -7468635754122820172, 95);
INSERT INTO public.evener_events VALUES (0, 1, '1f536164-6be7-5fad-bb8b-c6b5a7b371ed', 'c0/0', '/evener/client', 'credited', 'account-0', 0, '0', '{account=0}', NULL, NULL, NULL, NULL, 0, '{"account":"0","cents":0}', NULL, '2026-12-27 04:54:42.78+00', -1622430871869397978, 86);
INSERT INTO public.evener_events VALUES (0, 2, 'd86de056-b567-57ed-b1a4-f94b70eb2bd8', 'c1/0', '/evener/client', 'credited', 'account-1', 0, '1', '{account=1}', NULL, NULL, NULL, NULL, 0, '{"account":"1","cents":1}', NULL, '2026-12-27 04:54:42.783+00', 3643394804646665757, 86);
INSERT INTO public.evener_events VALUES (0, 3, '4d72909f-ca2f-5e2a-b0dd-411518abeb45', 'c2/0', '/evener/client', 'credited', 'account-2', 0, '2', '{account=2}', NULL, NULL, NULL, NULL, 0, '{"account":"2","cents":2}', NULL, '2026-12-27 04:54:42.787+00', 3796533520973339482, 86);
INSERT INTO public.evener_events VALUES (0, 4, 'f3226116-32ef-5aa8-91ae-ec64af27c80a', 'c3/0', '/evener/client', 'credited', 'account-3', 0, '3', '{account=3}', NULL, NULL, NULL, NULL, 0, '{"account":"3","cents":3}', NULL, '2026-12-27 04:54:42.792+00', 4577351523979027167, 86);
INSERT INTO public.evener_events VALUES (0, 5, '87a61a60-b09e-55ec-9abd-a83009adaa3f', 'c4/0', '/evener/client', 'credited', 'account-4', 0, '4', '{account=4}', NULL, NULL, NULL, NULL, 0, '{"account":"4","cents":4}', NULL, '2026-12-27 04:54:42.804+00', -1878463603099579161, 86);
INSERT INTO public.evener_events VALUES (0, 6, '70dc2202-a8c9-52d3-9cc3-71c09061229a', 'c5/0', '/evener/client', 'credited', 'account-0', 1, '0', '{account=0}', NULL, NULL, NULL, NULL, 0, '{"account":"0","cents":5}', NULL, '2026-12-27 04:54:42.814+00', 2518527202607157717, 86);
INSERT INTO public.evener_events VALUES (0, 7, '39d8f539-ac63-5922-b6bb-a1a499f3b236', 'c6/0', '/evener/client', 'credited', 'account-1', 1, '1', '{account=1}', NULL, NULL, NULL, NULL, 0, '{"account":"1","cents":6}', NULL, '2026-12-27 04:54:42.82+00', 2244758294626854771, 86);
INSERT INTO public.evener_events VALUES (0, 8, '684f33c5-bd55-5fac-a586-708cb7dcaed1', 'c7/0', '/evener/client', 'credited', 'account-2', 1, '2', '{account=2}', NULL, NULL, NULL, NULL, 0, '{"account":"2","cents":7}', NULL, '2026-12-27 04:54:42.824+00', 4824640509343751689, 86);
INSERT INTO public.evener_events VALUES (0, 9, 'bdc6e6f8-9cf6-5bfa-8d44-34430b71da82', 'c8/0', '/evener/client', 'credited', 'account-3', 1, '3', '{account=3}', NULL, NULL, NULL, NULL, 0, '{"account":"3","cents":8}', NULL, '2026-12-27 04:54:42.828+00', -5924041052655733311, 86);
INSERT INTO public.evener_events VALUES (0, 10, 'd4951208-aef0-5764-b3a4-0c35ce965481', 'c9/0', '/evener/client', 'credited', 'account-4', 1, '4', '{account=4}', NULL, NULL, NULL, NULL, 0, '{"account":"4","cents":9}', NULL, '2026-12-27 04:54:42.835+00', -5459362225348048508, 86);
INSERT INTO public.evener_events VALUES (0, 11, '82280f7d-b67c-57d6-bccc-6e01a8564a83', 'c10/0', '/evener/client', 'credited', 'account-0', 2, '0', '{account=0}', NULL, NULL, NULL, NULL, 0, '{"account":"0","cents":10}', NULL, '2026-12-27 04:54:42.845+00', 6050906102136726723, 88);
INSERT INTO public.evener_events VALUES (0, 12, 'd871427c-5957-54ec-9d2a-f01cc0e84ed7', 'c11/0', '/evener/client', 'credited', 'account-1', 2, '1', '{account=1}', NULL, NULL, NULL, NULL, 0, '{"account":"1","cents":11}', NULL, '2026-12-27 04:54:42.853+00', 4014129564210270974, 88);
INSERT INTO public.evener_events VALUES (0, 13, '74aebdb3-2691-5e18-a9e1-31d4e1e67403', 'c12/0', '/evener/client', 'credited', 'account-2', 2, '2', '{account=2}', NULL, NULL, NULL, NULL, 0, '{"account":"2","cents":12}', NULL, '2026-12-27 04:54:42.86+00', -3621063813251715254, 88);
INSERT INTO public.evener_events VALUES (0, 14, '8cecb3f9-438c-5708-82a8-0f7fe234851f', 'c13/0', '/evener/client', 'credited', 'account-3', 2, '3', '{account=3}', NULL, NULL, NULL, NULL, 0, '{"account":"3","cents":13}', NULL, '2026-12-27 04:54:42.868+00', -6533422872388999822, 88);
INSERT INTO public.evener_events VALUES (0, 15, 'c3984549-01f3-5449-a420-85b73e0a7d9e', 'c14/0', '/evener/client', 'credited', 'account-4', 2, '4', '{account=4}', NULL, NULL, NULL, NULL, 0, '{"account":"4","cents":14}', NULL, '2026-12-27 04:54:42.871+00', -7262954168916878017, 88);
INSERT INTO public.evener_events VALUES (0, 16, 'c0ac6fb2-8234-5262-a38a-1545e48c5345', 'c15/0', '/evener/client', 'credited', 'account-0', 3, '0', '{account=0}', NULL, NULL, NULL, NULL, 0, '{"account":"0","cents":15}', NULL, '2026-12-27 04:54:42.88+00', 6527643569225837679, 88);
INSERT INTO public.evener_events VALUES (0, 17, 'c87d56ad-4764-558d-a0ac-8d21e8a3960f', 'c16/0', '/evener/client', 'credited', 'account-1', 3, '1', '{account=1}', NULL, NULL, NULL, NULL, 0, '{"account":"1","cents":16}', NULL, '2026-12-27 04:54:42.883+00', -4867317013321213280, 88);
INSERT INTO public.evener_events VALUES (0, 18, '7e207786-ef66-509f-909d-a77b04082cca', 'c17/0', '/evener/client', 'credited', 'account-2', 3, '2', '{account=2}', NULL, NULL, NULL, NULL, 0, '{"account":"2","cents":17}', NULL, '2026-12-27 04:54:42.887+00', 1384077972687828255, 88);
INSERT INTO public.evener_events VALUES (0, 19, '98cb90a0-112e-5c62-a2fc-07fdc6151a64', 'c18/0', '/evener/client', 'credited', 'account-3', 3, '3', '{account=3}', NULL, NULL, NULL, NULL, 0, '{"account":"3","cents":18}', NULL, '2026-12-27 04:54:42.891+00', 8371581540770651647, 88);
INSERT INTO public.evener_events VALUES (0, 20, 'f1112405-d3cb-5bb8-9796-d1484ebb198b', 'c19/0', '/evener/client', 'credited', 'account-4', 3, '4', '{account=4}', NULL, NULL, NULL, NULL, 0, '{"account":"4","cents":19}', NULL, '2026-12-27 04:54:42.896+00', 1251153799313941746, 88);
INSERT INTO public.evener_events VALUES (0, 21, 'dcc60394-a57a-5606-b110-8fc11c92b094', 'receipts/1/0/1/0', '/evener/processors/receipts', 'receipt', 'receipts', 0, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":0}', NULL, '2026-12-27 04:54:43.063+00', 571305693690233714, 85);
INSERT INTO public.evener_events VALUES (0, 22, '3a260944-900a-56d8-bd3b-c9a62773efd0', 'receipts/1/0/2/0', '/evener/processors/receipts', 'receipt', 'receipts', 1, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":1}', NULL, '2026-12-27 04:54:43.069+00', -8929442432923854128, 85);
INSERT INTO public.evener_events VALUES (0, 23, 'ea88f944-96c7-554e-ab1f-082f8ff24797', 'receipts/1/0/4/0', '/evener/processors/receipts', 'receipt', 'receipts', 2, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":3}', NULL, '2026-12-27 04:54:43.078+00', -7601319671737242448, 85);
INSERT INTO public.evener_events VALUES (0, 24, '467b5bba-9171-5009-8d7f-50135571fefd', 'receipts/1/0/6/0', '/evener/processors/receipts', 'receipt', 'receipts', 3, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":5}', NULL, '2026-12-27 04:54:43.081+00', -2749377195885829827, 85);
INSERT INTO public.evener_events VALUES (0, 25, 'eb03931e-fc36-51d5-a178-3a06678729bd', 'receipts/1/0/7/0', '/evener/processors/receipts', 'receipt', 'receipts', 4, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":6}', NULL, '2026-12-27 04:54:43.087+00', 5169569188726748141, 85);
INSERT INTO public.evener_events VALUES (0, 26, '8ca5f76b-4b6d-5d65-82dd-9c84bca0e886', 'receipts/1/0/9/0', '/evener/processors/receipts', 'receipt', 'receipts', 5, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":8}', NULL, '2026-12-27 04:54:43.092+00', 4003853402434426318, 85);
INSERT INTO public.evener_events VALUES (0, 27, 'cffa7fe8-d15d-57ca-a758-33d22d6fe3bc', 'receipts/1/0/11/0', '/evener/processors/receipts', 'receipt', 'receipts', 6, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":10}', NULL, '2026-12-27 04:54:43.105+00', 407628306203686408, 87);
INSERT INTO public.evener_events VALUES (0, 28, '62d1db70-221c-5342-9174-41fc7b250f96', 'receipts/1/0/12/0', '/evener/processors/receipts', 'receipt', 'receipts', 7, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":11}', NULL, '2026-12-27 04:54:43.111+00', 6415627347886185478, 87);
INSERT INTO public.evener_events VALUES (0, 29, '9872ccd6-07d6-5418-bc7a-b63769c59460', 'receipts/1/0/14/0', '/evener/processors/receipts', 'receipt', 'receipts', 8, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":13}', NULL, '2026-12-27 04:54:43.114+00', -5248464302620741612, 87);
INSERT INTO public.evener_events VALUES (0, 30, '7ef3c2f0-cc6b-55c6-878b-cade8f24eebf', 'receipts/1/0/16/0', '/evener/processors/receipts', 'receipt', 'receipts', 9, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":15}', NULL, '2026-12-27 04:54:43.121+00', -3406767042784563851, 87);
INSERT INTO public.evener_events VALUES (0, 31, 'e09a7aa4-c056-5603-81dd-2404c924b5af', 'receipts/1/0/17/0', '/evener/processors/receipts', 'receipt', 'receipts', 10, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":16}', NULL, '2026-12-27 04:54:43.126+00', 6454189240259223310, 87);
INSERT INTO public.evener_events VALUES (0, 32, 'e50eeed0-afe9-525d-9b28-ac1fad31ddde', 'receipts/1/0/19/0', '/evener/processors/receipts', 'receipt', 'receipts', 11, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":18}', NULL, '2026-12-27 04:54:43.128+00', -3043032177806755933, 87);
INSERT INTO public.evener_events VALUES (0, 33, '79bdd32b-b29d-535a-b24f-17f825fb8d0d', 'receipts/1/0/3/0', '/evener/processors/receipts', 'receipt', 'receipts', 12, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":2}', NULL, '2026-12-27 04:54:43.131+00', 6023790558820361873, 85);
INSERT INTO public.evener_events VALUES (0, 34, 'fef24318-d89c-54b6-b463-83c924b79760', 'receipts/1/0/5/0', '/evener/processors/receipts', 'receipt', 'receipts', 13, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":4}', NULL, '2026-12-27 04:54:43.133+00', 6558409413283649874, 85);
INSERT INTO public.evener_events VALUES (0, 35, 'c23feff3-222f-5431-ab5f-71e809d1d379', 'receipts/1/0/8/0', '/evener/processors/receipts', 'receipt', 'receipts', 14, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":7}', NULL, '2026-12-27 04:54:43.135+00', -6532913933835599823, 85);
INSERT INTO public.evener_events VALUES (0, 36, 'd7fbac0a-3763-568a-8313-120a3e63a623', 'receipts/1/0/10/0', '/evener/processors/receipts', 'receipt', 'receipts', 15, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":9}', NULL, '2026-12-27 04:54:43.139+00', 2239419810504807588, 86);
INSERT INTO public.evener_events VALUES (0, 37, '2b7fddc4-8562-5340-ab8d-b4fccc94d208', 'receipts/1/0/13/0', '/evener/processors/receipts', 'receipt', 'receipts', 16, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":12}', NULL, '2026-12-27 04:54:43.141+00', -3139723260701867023, 87);
INSERT INTO public.evener_events VALUES (0, 38, 'f2c0fe66-a0af-58d0-8b76-77f843c8e947', 'receipts/1/0/15/0', '/evener/processors/receipts', 'receipt', 'receipts', 17, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":14}', NULL, '2026-12-27 04:54:43.143+00', 5286360269059955362, 87);
INSERT INTO public.evener_events VALUES (0, 39, '8ca6106d-b813-5358-b63a-77292f375e77', 'receipts/1/0/18/0', '/evener/processors/receipts', 'receipt', 'receipts', 18, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":17}', NULL, '2026-12-27 04:54:43.147+00', -1661650348927159113, 87);
INSERT INTO public.evener_events VALUES (0, 40, '13f0f940-8e84-50b4-90ea-5c40d2a7d437', 'receipts/1/0/20/0', '/evener/processors/receipts', 'receipt', 'receipts', 19, NULL, '{}', NULL, NULL, NULL, NULL, 0, '{"cents":19}', NULL, '2026-12-27 04:54:43.149+00', 709367689867063836, 87);
INSERT INTO public.evener_letters VALUES ('postgres', 8, 377510283, false);
INSERT INTO public.evener_letters VALUES ('postgres', 13, 377510283, false);
INSERT INTO public.evener_letters VALUES ('postgres', 18, 377510283, false);
INSERT INTO public.evener_processors VALUES ('receipts@2', 'receipts', 0, -6248952916176637520, 0, 0, 0, 0, 15, 0, false, 0, false, NULL, '"Present"', NULL);
INSERT INTO public.evener_processors VALUES ('receipts', 'receipts', 0, -6248952916176637520, 15, -1599558638243214493, 16, 3, 11, 0, false, 1, true, '{"context":"\"audit\"","started":1798347283169,"from":0,"until":21,"phase":"Ended","dropped":[]}', '"Previous"', NULL);
INSERT INTO public.evener_processors VALUES ('postgres', 'postgres', 0, -6248952916176637520, 11, -3220256793730318213, 8, 1, 11, 0, false, 0, false, NULL, '"Present"', NULL);
INSERT INTO public.evener_segments VALUES ('receipts', 0, 1, 41, 0, 9, NULL, 11, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('receipts', 1, 1, 41, 0, 10, NULL, 11, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('receipts@2', 0, 1, 41, 0, 15, NULL, 15, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('receipts@2', 1, 1, 41, 0, 16, NULL, 15, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('postgres', 0, 1, 41, 0, 6, NULL, 11, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('postgres', 1, 3, 41, 0, 7, NULL, 11, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_segments VALUES ('postgres', 3, 3, 41, 0, 8, NULL, 11, NULL, '[]', NULL, NULL, NULL);
INSERT INTO public.evener_set_aside VALUES ('postgres', '1087ebe8-1ef8-5d97-8873-735b4949004d', '2', '{8,13,18}', '{credited,credited,credited}', '{1,0,0}', '{f,f,f}', 'unlucky', 1798347283340, 978, 14516, true, NULL, NULL, 0, '[{"number":1,"recorded":1798347283340,"node":1,"cause":null}]');
INSERT INTO public.evener_sources VALUES (0, 'scanner', 41);
INSERT INTO public.evener_tags VALUES (0, 'a=1', 0);
INSERT INTO public.evener_tags VALUES (0, 'b=2', 0);
INSERT INTO public.evener_tags VALUES (0, 'account=0', 1);
INSERT INTO public.evener_tags VALUES (0, 'account=1', 2);
INSERT INTO public.evener_tags VALUES (0, 'account=2', 3);
INSERT INTO public.evener_tags VALUES (0, 'account=3', 4);
INSERT INTO public.evener_tags VALUES (0, 'account=4', 5);
INSERT INTO public.evener_tags VALUES (0, 'account=0', 6);
INSERT INTO public.evener_tags VALUES (0, 'account=1', 7);
INSERT INTO public.evener_tags VALUES (0, 'account=2', 8);
INSERT INTO public.evener_tags VALUES (0, 'account=3', 9);
INSERT INTO public.evener_tags VALUES (0, 'account=4', 10);
INSERT INTO public.evener_tags VALUES (0, 'account=0', 11);
INSERT INTO public.evener_tags VALUES (0, 'account=1', 12);
INSERT INTO public.evener_tags VALUES (0, 'account=2', 13);
INSERT INTO public.evener_tags VALUES (0, 'account=3', 14);
INSERT INTO public.evener_tags VALUES (0, 'account=4', 15);
INSERT INTO public.evener_tags VALUES (0, 'account=0', 16);
INSERT INTO public.evener_tags VALUES (0, 'account=1', 17);
INSERT INTO public.evener_tags VALUES (0, 'account=2', 18);
INSERT INTO public.evener_tags VALUES (0, 'account=3', 19);
INSERT INTO public.evener_tags VALUES (0, 'account=4', 20);
INSERT INTO public.evener_versions VALUES (1, 'bcf18429-6ee9-4793-8da2-0ee75f3456ca');
INSERT INTO public.evener_versions VALUES (2, '1f373632-13e0-4c20-9645-afb6eacaf072');
INSERT INTO public.evener_versions VALUES (3, '4f978792-cf80-44ab-945c-c9e0de120e6c');
INSERT INTO public.evener_versions VALUES (4, '440d5106-60d7-433c-ae98-5a54cf9365f2');
ALTER TABLE ONLY public.evener_checkpoints
    ADD CONSTRAINT evener_checkpoints_pkey PRIMARY KEY (processor, segment, mask);
ALTER TABLE ONLY public.evener_contexts
    ADD CONSTRAINT evener_contexts_pkey PRIMARY KEY (context);
ALTER TABLE ONLY public.evener_events
    ADD CONSTRAINT evener_events_pkey PRIMARY KEY (context, "position");
ALTER TABLE ONLY public.evener_letters
    ADD CONSTRAINT evener_letters_pkey PRIMARY KEY (processor, "position", hash);
ALTER TABLE ONLY public.evener_processors
    ADD CONSTRAINT evener_processors_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.evener_programs
    ADD CONSTRAINT evener_programs_pkey PRIMARY KEY (processor, program);
ALTER TABLE ONLY public.evener_segments
    ADD CONSTRAINT evener_segments_pkey PRIMARY KEY (processor, segment);
ALTER TABLE ONLY public.evener_set_aside
    ADD CONSTRAINT evener_set_aside_pkey PRIMARY KEY (processor, id);
ALTER TABLE ONLY public.evener_sources
    ADD CONSTRAINT evener_sources_pkey PRIMARY KEY (context, source);
ALTER TABLE ONLY public.evener_tags
    ADD CONSTRAINT evener_tags_pkey PRIMARY KEY (context, tag, "position");
ALTER TABLE ONLY public.evener_versions
    ADD CONSTRAINT evener_versions_pkey PRIMARY KEY (version);
CREATE UNIQUE INDEX evener_events_id ON public.evener_events USING btree (context, id);
CREATE INDEX evener_events_stream ON public.evener_events USING btree (context, stream, "position") WHERE (stream IS NOT NULL);
CREATE INDEX evener_events_type ON public.evener_events USING btree (context, type, "position");
CREATE INDEX evener_processors_family ON public.evener_processors USING btree (family);
ALTER TABLE ONLY public.evener_ended_programs
    ADD CONSTRAINT evener_ended_programs_processor_fkey FOREIGN KEY (processor) REFERENCES public.evener_processors(name) ON DELETE CASCADE;
ALTER TABLE ONLY public.evener_programs
    ADD CONSTRAINT evener_programs_processor_fkey FOREIGN KEY (processor) REFERENCES public.evener_processors(name) ON DELETE CASCADE;
ALTER TABLE ONLY public.evener_segments
    ADD CONSTRAINT evener_segments_processor_fkey FOREIGN KEY (processor) REFERENCES public.evener_processors(name) ON DELETE CASCADE;
ALTER TABLE ONLY public.evener_set_aside
    ADD CONSTRAINT evener_set_aside_processor_fkey FOREIGN KEY (processor) REFERENCES public.evener_processors(name) ON DELETE CASCADE;
