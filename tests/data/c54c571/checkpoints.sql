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
CREATE TABLE public.evener_letters (
    processor text NOT NULL,
    "position" bigint NOT NULL,
    hash bigint NOT NULL,
    handled boolean NOT NULL
);
INSERT INTO public.entries VALUES (2);
INSERT INTO public.entries VALUES (0);
INSERT INTO public.entries VALUES (4);
INSERT INTO public.entries VALUES (1);
INSERT INTO public.entries VALUES (9);
INSERT INTO public.entries VALUES (3);
INSERT INTO public.entries VALUES (14);
INSERT INTO public.entries VALUES (5);
INSERT INTO public.entries VALUES (6);
INSERT INTO public.entries VALUES (8);
INSERT INTO public.entries VALUES (10);
INSERT INTO public.entries VALUES (11);
INSERT INTO public.entries VALUES (13);
INSERT INTO public.entries VALUES (15);
INSERT INTO public.entries VALUES (19);
INSERT INTO public.entries VALUES (16);
INSERT INTO public.entries VALUES (18);
INSERT INTO public.evener_checkpoints VALUES ('postgres', 2, 3, 7, 23, 'ee13fb39-bba0-4a30-8f75-bd3405f26ba3');
INSERT INTO public.evener_checkpoints VALUES ('postgres', 1, 1, 86, 36, 'ee13fb39-bba0-4a30-8f75-bd3405f26ba3');
INSERT INTO public.evener_checkpoints VALUES ('postgres', 0, 3, 85, 35, 'ee13fb39-bba0-4a30-8f75-bd3405f26ba3');
INSERT INTO public.evener_letters VALUES ('postgres', 13, 377510283, false);
INSERT INTO public.evener_letters VALUES ('postgres', 21, 377510283, false);
INSERT INTO public.evener_letters VALUES ('postgres', 33, 377510283, false);
ALTER TABLE ONLY public.evener_checkpoints
    ADD CONSTRAINT evener_checkpoints_pkey PRIMARY KEY (processor, segment, mask);
ALTER TABLE ONLY public.evener_letters
    ADD CONSTRAINT evener_letters_pkey PRIMARY KEY (processor, "position", hash);
